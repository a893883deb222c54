"""The cmdlets that are translated into bash, with their parameters and aliases."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from claudebench.base.shell.languages.powershell import cmdlet_actions as actions
from claudebench.base.shell.languages.powershell.arguments import Parameters

if TYPE_CHECKING:
    from claudebench.base.shell.languages.powershell.cmdlet_actions import Run


class Cmdlet(NamedTuple):
    """A cmdlet's parameters, and the function that translates it."""

    parameters: Parameters
    run: Run
    runs_blocks: bool = False  # visits the blocks among its arguments itself


# Verbs of cmdlets that are not translated, as the rules spell them. `remove-adUser` is recorded as `Remove-adUser`.
VERBS = {"convertfrom": "ConvertFrom", "convertto": "ConvertTo"}

_FILTERS = "filter include exclude stream credential"
_PATH = Parameters.of("path", f"literalpath lp pspath {_FILTERS}", "recurse force readonly")
_CONTENT = Parameters.of(
    "path value",
    f"literalpath lp pspath encoding inputobject {_FILTERS}",
    "force nonewline passthru asbytestream append noclobber",
)
_OUTPUT = Parameters.of(
    "filepath encoding",
    "literalpath path inputobject width delimiter",
    "append force noclobber nonewline notypeinformation",
)
_OBJECT = Parameters.of(
    "object",
    "inputobject message messagedata foregroundcolor backgroundcolor separator tags category errorid "
    "recommendedaction targetobject exception errorrecord",
    "nonewline noenumerate",
)
_REQUEST = Parameters.of(
    "uri",
    "method custommethod infile outfile body form headers contenttype credential useragent websession "
    "sessionvariable proxy proxycredential timeoutsec maximumredirection authentication token certificate "
    "certificatethumbprint sslprotocol maximumretrycount retryintervalsec transferencoding statuscodevariable "
    "responseheadersvariable httpversion connectiontimeoutseconds operationtimeoutseconds maximumfollowrellink",
    "usebasicparsing usedefaultcredentials passthru skipcertificatecheck skiphttperrorcheck skipheadervalidation "
    "resume disablekeepalive allowunencryptedauthentication followrellink preservehttpmethodonredirect noproxy",
)
_EACH = Parameters.of(
    "process",
    "begin end membername argumentlist inputobject parallel throttlelimit timeoutseconds",
    "asjob usenewrunspace",
)
_START = Parameters.of(
    "filepath argumentlist",
    "args workingdirectory verb windowstyle credential redirectstandardoutput redirectstandarderror "
    "redirectstandardinput environment",
    "wait passthru nonewwindow loaduserprofile usenewenvironment",
)
_BLOCK = Parameters.of(
    "scriptblock",
    "computername cn session credential argumentlist args filepath name initializationscript inputobject hostname "
    "username throttlelimit expression port authentication configurationname keyfilepath vmname vmid containerid",
    "asjob hidecomputername indisconnectedsession nonewscope runasadministrator usessl sshtransport runas32",
)
_NAMED = Parameters.of(
    "name", "id processname displayname inputobject computername startuptype status description", "force passthru"
)
_DISK = Parameters.of(
    "number disknumber driveletter",
    "partitionnumber path uniqueid friendlyname filesystem newfilesystemlabel allocationunitsize inputobject "
    "partitionstyle",
    "removedata removeoem full force compress",
)

_SQL = Parameters.of(
    "query",
    "serverinstance database inputfile username password credential querytimeout connectiontimeout variable "
    "connectionstring hostname maxcharlength outputas encrypt",
    "trustservercertificate abortonerror encryptconnection disablevariables includesqlusererrors outputsqlerrors",
)

CMDLETS: dict[str, Cmdlet] = {
    "remove-item": Cmdlet(_PATH, actions.remove),
    "clear-content": Cmdlet(_PATH, actions.clear),
    "copy-item": Cmdlet(
        Parameters.of(
            "path destination",
            f"literalpath lp pspath fromsession tosession {_FILTERS}",
            "recurse force container passthru",
        ),
        actions.copy,
    ),
    "move-item": Cmdlet(
        Parameters.of("path destination", f"literalpath lp pspath {_FILTERS}", "force passthru"), actions.move
    ),
    "rename-item": Cmdlet(
        Parameters.of("path newname", "literalpath lp pspath credential", "force passthru"), actions.move
    ),
    "new-item": Cmdlet(Parameters.of("path", "name itemtype type value target credential", "force"), actions.create),
    "mkdir": Cmdlet(Parameters.of("path", "name", "force"), actions.make_directory),
    "set-content": Cmdlet(_CONTENT, actions.write),
    "add-content": Cmdlet(_CONTENT, actions.append),
    **dict.fromkeys(("out-file", "tee-object", "export-csv", "export-clixml"), Cmdlet(_OUTPUT, actions.write)),
    "get-content": Cmdlet(
        Parameters.of(
            "path",
            f"literalpath lp pspath totalcount head first tail last readcount delimiter encoding {_FILTERS}",
            "force raw wait asbytestream",
        ),
        actions.read,
    ),
    "get-childitem": Cmdlet(
        Parameters.of(
            "path filter",
            "literalpath lp pspath depth attributes include exclude credential",
            "recurse s force name directory ad file af hidden ah h readonly ar system as followsymlink",
        ),
        actions.list_files,
    ),
    **dict.fromkeys(
        ("get-item", "resolve-path", "convert-path", "test-path"),
        Cmdlet(
            Parameters.of(
                "path", f"literalpath lp pspath pathtype newerthan olderthan {_FILTERS}", "force relative isvalid"
            ),
            actions.get_item,
        ),
    ),
    "invoke-item": Cmdlet(_PATH, actions.open_file),
    "expand-archive": Cmdlet(Parameters.of("path destinationpath", "literalpath lp", "force passthru"), actions.unpack),
    "compress-archive": Cmdlet(
        Parameters.of("path destinationpath", "literalpath lp compressionlevel", "force update passthru"), actions.pack
    ),
    **dict.fromkeys(
        ("set-location", "push-location"),
        Cmdlet(Parameters.of("path", "literalpath lp pspath stackname", "passthru"), actions.change_directory),
    ),
    "pop-location": Cmdlet(
        Parameters.of(positional="", values="stackname", switches="passthru"), actions.pop_directory
    ),
    "get-location": Cmdlet(
        Parameters.of(positional="", values="psprovider psdrive stackname", switches="stack"), actions.get_location
    ),
    "join-path": Cmdlet(Parameters.of("path childpath additionalchildpath", "credential", "resolve"), actions.join),
    "split-path": Cmdlet(
        Parameters.of(
            "path",
            "literalpath lp credential",
            "parent leaf leafbase extension qualifier noqualifier resolve isabsolute",
        ),
        actions.split,
    ),
    "new-temporaryfile": Cmdlet(Parameters.of(positional=""), actions.temporary_file),
    "write-output": Cmdlet(
        Parameters.of(positional="inputobject", values="", switches="noenumerate"), actions.print_text
    ),
    **dict.fromkeys(
        ("write-host", "write-error", "write-warning", "write-verbose", "write-debug", "write-information"),
        Cmdlet(_OBJECT, actions.show),
    ),
    "out-null": Cmdlet(Parameters.of(positional="", values="inputobject"), actions.discard),
    **dict.fromkeys(
        ("out-string", "out-host", "out-default"),
        Cmdlet(
            Parameters.of(positional="", values="inputobject width", switches="stream nonewline paging"),
            actions.pass_through,
        ),
    ),
    **dict.fromkeys(
        ("select-object", "sort-object", "get-unique"),
        Cmdlet(
            Parameters.of(
                "property",
                "inputobject first last skip skiplast skipindex index expandproperty excludeproperty top bottom "
                "culture",
                "unique wait descending casesensitive stable asstring ontype",
            ),
            actions.pass_through,
        ),
    ),
    "select-string": Cmdlet(
        Parameters.of(
            "pattern path",
            "literalpath lp inputobject include exclude context encoding culture",
            "allmatches casesensitive list noemphasis notmatch quiet raw simplematch",
        ),
        actions.search,
    ),
    "foreach-object": Cmdlet(_EACH, actions.run_for_each, runs_blocks=True),
    "where-object": Cmdlet(
        Parameters.of(
            "filterscript value",
            "property inputobject eq ne gt lt ge le like notlike match notmatch contains notcontains in notin is "
            "isnot ceq cne clike cnotlike cmatch cnotmatch ccontains cin cnotin ige igt ile ilt ine ieq ilike "
            "imatch",
            "not",
        ),
        actions.filter_objects,
        runs_blocks=True,
    ),
    "get-command": Cmdlet(
        Parameters.of(
            "name", "module commandtype verb noun totalcount parametername parametertype", "all syntax listimported"
        ),
        actions.name_command,
    ),
    **dict.fromkeys(
        ("set-variable", "new-variable"),
        Cmdlet(
            Parameters.of("name value", "scope description option visibility include exclude", "force passthru"),
            actions.assign,
        ),
    ),
    **dict.fromkeys(
        ("set-alias", "new-alias"),
        Cmdlet(Parameters.of("name value", "scope description option", "force passthru"), actions.alias),
    ),
    "get-variable": Cmdlet(Parameters.of("name", "scope include exclude", "valueonly"), actions.get_variable),
    "invoke-expression": Cmdlet(Parameters.of("command"), actions.evaluate),
    **dict.fromkeys(
        ("invoke-command", "start-job", "start-threadjob", "measure-command"),
        Cmdlet(_BLOCK, actions.run_block, runs_blocks=True),
    ),
    "start-process": Cmdlet(_START, actions.start),
    **dict.fromkeys(("invoke-webrequest", "invoke-restmethod"), Cmdlet(_REQUEST, actions.request)),
    "stop-process": Cmdlet(Parameters.of("id", "name processname inputobject", "force passthru"), actions.stop_process),
    "get-process": Cmdlet(
        Parameters.of("name", "processname id inputobject computername", "module fileversioninfo includeusername"),
        actions.get_named,
    ),
    "get-service": Cmdlet(
        Parameters.of("name", "displayname inputobject include exclude", "dependentservices requiredservices"),
        actions.get_named,
    ),
    "get-psdrive": Cmdlet(Parameters.of("name", "literalname scope psprovider"), actions.list_drives),
    "new-object": Cmdlet(Parameters.of("typename argumentlist", "comobject property", "strict"), actions.new_object),
    "add-type": Cmdlet(
        Parameters.of(
            "typedefinition",
            "path literalpath assemblyname referencedassemblies outputassembly outputtype name namespace "
            "memberdefinition usingnamespace language compileroptions",
            "passthru ignorewarnings",
        ),
        actions.compile_code,
    ),
    **dict.fromkeys(("invoke-sqlcmd", "invoke-dbaquery"), Cmdlet(_SQL, actions.query)),
    "start-bitstransfer": Cmdlet(
        Parameters.of("source destination", "displayname priority transfertype credential", "asynchronous"),
        actions.download,
    ),
    "send-mailmessage": Cmdlet(
        Parameters.of(
            "to subject body", "from smtpserver attachments cc bcc port credential encoding", "bodyashtml usessl"
        ),
        actions.mail,
    ),
    **dict.fromkeys(
        ("invoke-cimmethod", "invoke-wmimethod"),
        Cmdlet(
            Parameters.of(
                "class methodname",
                "classname name arguments argumentlist inputobject namespace computername path query",
            ),
            actions.call_wmi,
        ),
    ),
    "stop-service": Cmdlet(_NAMED, actions.run_program("systemctl", "stop")),
    "restart-service": Cmdlet(_NAMED, actions.run_program("systemctl", "restart")),
    "set-service": Cmdlet(_NAMED, actions.configure_service),
    "start-service": Cmdlet(_NAMED, actions.run_program("systemctl", "start")),
    "stop-computer": Cmdlet(
        Parameters.of("computername", "credential", "force asjob"), actions.run_program("shutdown", "now")
    ),
    "restart-computer": Cmdlet(
        Parameters.of("computername", "credential timeout delay for", "force wait"), actions.run_program("reboot")
    ),
    "format-volume": Cmdlet(_DISK, actions.format_volume),
}

ALIASES = {
    **dict.fromkeys(("ri", "rm", "rmdir", "rd", "del", "erase"), "remove-item"),
    "clc": "clear-content",
    **dict.fromkeys(("ci", "copy", "cp", "cpi"), "copy-item"),
    **dict.fromkeys(("mi", "move", "mv"), "move-item"),
    **dict.fromkeys(("rni", "ren"), "rename-item"),
    "ni": "new-item",
    "md": "mkdir",
    "sc": "set-content",
    "ac": "add-content",
    "tee": "tee-object",
    "epcsv": "export-csv",
    **dict.fromkeys(("gc", "cat", "type"), "get-content"),
    **dict.fromkeys(("gci", "dir", "ls"), "get-childitem"),
    "gi": "get-item",
    "rvpa": "resolve-path",
    "cvpa": "convert-path",
    "ii": "invoke-item",
    **dict.fromkeys(("cd", "chdir", "sl"), "set-location"),
    "pushd": "push-location",
    "popd": "pop-location",
    **dict.fromkeys(("gl", "pwd"), "get-location"),
    **dict.fromkeys(("echo", "write"), "write-output"),
    "oh": "out-host",
    "select": "select-object",
    "sort": "sort-object",
    "gu": "get-unique",
    "sls": "select-string",
    **dict.fromkeys(("%", "foreach"), "foreach-object"),
    **dict.fromkeys(("?", "where"), "where-object"),
    "gcm": "get-command",
    **dict.fromkeys(("sv", "set"), "set-variable"),
    "nv": "new-variable",
    "gv": "get-variable",
    "sal": "set-alias",
    "nal": "new-alias",
    "iex": "invoke-expression",
    "icm": "invoke-command",
    "sajb": "start-job",
    **dict.fromkeys(("saps", "start"), "start-process"),
    "iwr": "invoke-webrequest",
    "irm": "invoke-restmethod",
    **dict.fromkeys(("spps", "kill"), "stop-process"),
    **dict.fromkeys(("gps", "ps"), "get-process"),
    "gsv": "get-service",
    "gdr": "get-psdrive",
    "spsv": "stop-service",
    "sasv": "start-service",
}


def is_cmdlet(name: str) -> bool:
    """Whether a name with a dash is a cmdlet that is translated."""
    return name.lower() in CMDLETS
