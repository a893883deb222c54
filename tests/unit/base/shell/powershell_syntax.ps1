# Writes the commands in each line of a JSON list, as PowerShell itself reads them. No line is run.
param([string]$Lines, [string]$Commands)

function Read-Element($element) {
    switch ($element.GetType().Name) {
        'StringConstantExpressionAst' { '=' + $element.Value }
        'CommandParameterAst' { '-' + $element.ParameterName }
        default { '?' }
    }
}

$result = foreach ($line in (Get-Content -Raw $Lines | ConvertFrom-Json)) {
    $tokens = $errors = $null
    $tree = [System.Management.Automation.Language.Parser]::ParseInput($line, [ref]$tokens, [ref]$errors)
    $found = $tree.FindAll({ param($node) $node -is [System.Management.Automation.Language.CommandAst] }, $true)
    @{
        valid = $errors.Count -eq 0
        commands = @($found | ForEach-Object { , @($_.CommandElements | ForEach-Object { Read-Element $_ }) })
    }
}
ConvertTo-Json -Depth 5 -Compress @($result) | Set-Content $Commands
