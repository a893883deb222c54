"""Reads PowerShell: which bash commands have the same effect as its code.

parser        text to the tree that `syntax` describes
visitor       runs through the tree: statements, variables, functions, pipelines
expressions   values and the methods of .NET; `values` represents their possible results
cmdlets       one translation for each cmdlet; `arguments` binds their parameters
launch        the programs `pwsh` and `powershell`, whose arguments hold code
"""

from claudebench.base.shell.languages.powershell.cmdlets import is_cmdlet
from claudebench.base.shell.languages.powershell.launch import POWERSHELLS, launch, visit_powershell

__all__ = ["POWERSHELLS", "is_cmdlet", "launch", "visit_powershell"]
