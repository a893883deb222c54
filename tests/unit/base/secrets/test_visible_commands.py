"""A mask never hides or changes a command."""

from __future__ import annotations

import re

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from tests.support.tables import for_each_row
from tests.unit.base.shell.test_parser_against_bash import lines

from claudebench.agents.domains.approvals.coverage import describe_call
from claudebench.agents.guard.call_summary import summarise_call
from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.model import ToolCall
from claudebench.agents.guard.rules.rule_layers import builtin_rules
from claudebench.base.secrets.redaction import mask_json, masked
from claudebench.base.shell import parse

BEGIN = "-----BEGIN RSA PRIVATE KEY-----"
END = "-----END RSA PRIVATE KEY-----"
RANDOM = "q7Rk2ZpX9vLm4TnB8sWd3HyJ"
BAITS = (
    "Cookie: ", "'Cookie: a=b; c=d' ", "Authorization: ", "TOKEN=", "TOKEN=a ", "TOKEN='a;b' ", "--password ",
    "password: ", "Bearer ", "sshpass -p ", "sqlplus ", "curl -u a:", "https://a:", "?key=", f"{RANDOM} ",
    f"{BEGIN}\n", "sudo -S ",
)  # fmt: skip
STRUCTURE = re.compile(r"""[\s;&|<>(){}`'"]|(?<!\$)\$\w+""")

# Each secret is between « and ».
LINES = f"""
npm publish; echo Cookie: «x»; touch canary
echo Cookie: «x»; NODE_OPTIONS=a npm publish
curl -H 'Cookie: «a=b»; c=«d»' -H "Authorization: Bearer $TOKEN" h
TOKEN="$(touch canary)" npm publish --password "`touch canary`"
TOKEN="«abc»$(touch canary)" npm publish
TOKEN= unknown-program
echo ${{TOKEN:-«abc»}} ${RANDOM}
echo {BEGIN}\\ntouch canary
echo {BEGIN}\\n/sbin/poweroff\\ndestroy-everything\\necho {END}
cat <<E\\n{BEGIN}\\n«{RANDOM}»\\n«MIIEowIBAAKCAQEA»\\n{END}\\nE
bash -c 'echo Cookie: «x»; touch canary'
ssh h "echo Authorization: «x» && touch canary"
unknown-shell 'echo password:\\nreboot'
TOKEN='x; touch canary'; eval $TOKEN
TOKEN=reboot; PGPASSWORD=«hunter2» $TOKEN
TOKEN=cmVib290; echo $TOKEN | base64 -d | sh
sh <<E\\necho Cookie: «x»; touch canary\\nE
sudo -S sh <<E\\nreboot\\nE
sudo -u sqlplus reboot
python -c "password='«a»'; token=os.system('touch canary')"
psql -c "ALTER USER a PASSWORD '«x»'; DROP TABLE b"
{RANDOM} --token «abc»
echo a > {RANDOM}
TOKEN=src; rm -rf $TOKEN
unknown --token ~/work --secret /etc --password ../a sshpass -p --force
PGPASSWORD='«ab$c&d»' psql; mysql -p'«*a$b»'
mail --password '«abcd efgh ijkl mnop»'
printf '«abc\\\\nabc»' | smbpasswd -s
""".strip().split("\n")


@for_each_row("form", LINES)
def test_only_secrets_are_masked(form: str) -> None:
    """A question, the summary of a call and the parameters of a tool lose their secrets and nothing else."""
    form = re.sub(r"(?<!\\)\\n", "\n", form).replace("\\\\", "\\")
    params = {"command": re.sub("[«»]", "", form)}
    expected = {"command": re.sub("«.*?»", "***", form)}

    assert summarise_call(ToolCall("Bash", params)) == expected
    assert mask_json(params) == expected
    assert describe_call(ToolCall("Bash", params)) == expected["command"]


def test_questions_show_the_commands_in_a_file() -> None:
    """The content of a file may be code in any language."""
    content = f'TOKEN="abc$(touch a)"; echo Cookie: abc; echo {BEGIN}; touch b'

    assert content.replace("abc", "***") in describe_call(ToolCall("Write", {"file_path": "a.sh", "content": content}))


def test_secrets_in_powershell_are_masked() -> None:
    """The general patterns also apply to code that the guard does not analyse."""
    line = "$env:TOKEN='{}'; Restart-Computer"

    assert summarise_call(ToolCall("PowerShell", {"command": line.format("abc")})) == {"command": line.format("***")}


def test_reasons_show_the_command() -> None:
    """A word of the quoted command stays visible when the line also uses it as a secret."""
    decision = Guard(builtin_rules()).decide(ToolCall("Bash", {"command": "mysql -ppublish; npm publish"}))

    assert "[npm publish]" in (decision.reason or "")


@settings(max_examples=60, deadline=None, suppress_health_check=list(HealthCheck))
@given(lines(), st.data())
def test_masked_lines_run_the_same_programs(line: str, data: st.DataObject) -> None:
    """With signs of secrets before any of its words, a masked line keeps its programs, operators and variables."""
    for _ in range(3):
        at = data.draw(st.sampled_from([found.end() for found in re.finditer(r"^|[\s;('\"]", line)]))
        line = line[:at] + data.draw(st.sampled_from(BAITS)) + line[at:]
    shown = masked(line, "bash")
    programs = [[each.program for each in parse(text).commands] for text in (line, shown.replace("***", "hidden"))]

    assert STRUCTURE.findall(shown) == STRUCTURE.findall(line)
    assert programs[0] == programs[1]
