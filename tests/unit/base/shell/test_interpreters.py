"""Code for interpreters on the command line: the commands, deletions and writes found in it."""

from __future__ import annotations

import pytest
from tests.support.tables import for_each_row

from claudebench.base.shell import parse

EVERYDAY = [
    "python -c \"import json,sys; print(json.load(sys.stdin)['a'])\"",
    "python3 -c \"import os; print(os.path.exists('/x'), os.listdir('.'))\"",
    "python3 -c \"print(open('f').read(), '$X')\"",
    "python3 - <<'EOF'\nimport re\np='src/x.py'\ns=open(p).read()\nopen(p,'w').write(s.replace('a','b'))\nEOF",
    "python -c \"from pathlib import Path\nfor p in Path('src').rglob('*.py'): p.write_text(p.read_text())\"",
    "python -c \"import subprocess; subprocess.run(['git','status'], capture_output=True)\"",
    "python -c \"x=[1]; x.remove(1); d={}; d.copy(); 'a'.replace('a','b'); import re; re.compile('a')\"",
    "python -c \"import tempfile,os; open(os.path.join(tempfile.mkdtemp(),'x'),'w')\"",
    'python -c \'import sys; open(sys.argv[1], "w").write("a")\' out.txt',
    "python -c 'import os\nfor d, _, fs in os.walk(\"src\"):\n  for f in fs: os.remove(os.path.join(d, f))'",
    "python -c 'import m; print(vars(m), m.__dict__.keys())'",
    "python -c '" + 900 * "x = [1, 2]\n" + 'open("a").read()\'',
    "node -e \"for (const f of ['a','b']) fs.writeFileSync(f, '')\"",
    "python3 -m pytest -c x; python3 script.py -c y; echo 1 | python3 -m json.tool",
    'node -e "console.log(process.version)"',
    "node -p \"require('fs').readFileSync('a','utf8')\"",
    "node -e \"console.log(/a/g.exec('abc'), require('./package.json').version)\"",
    "node -e \"require('fs').writeFileSync('out.json', JSON.stringify({a:1}))\"",
    "awk '{print $1}' f",
    "awk -F: '$3 > 1000 {print $1}' /etc/passwd",
    "awk '/foo|bar/ {n++} { if ($1 > 5) print $1 } END { print n/NR, (a > b) ? 1 : 2 }' f",
    "perl -pe 's/a/b/' f",
    "perl -ne 'print if /system|exec/' f",
    "perl -i -pe 's/system\\(\"a\"\\)/b/g' f",
    "ruby -e 'puts RUBY_VERSION'",
    "php -r 'echo PHP_VERSION;'",
]


@for_each_row("line", EVERYDAY)
def test_everyday_code_is_certain(line: str) -> None:
    """Code that prints, reads and writes files in the workspace is fully understood."""
    assert not parse(line).uncertain


@for_each_row(
    ("line", "expected"),
    [
        ("python -c \"import os; os.system('t x')\"", ("t", "x")),
        ('python3.11 -c \'import subprocess as s; s.run(["t","x"])\'', ("t", "x")),
        ("python -c 'import subprocess; subprocess.run(\"t x\", shell=True)'", ("t", "x")),
        ("python -c 'from os import system as f; f(\"t x\")'", ("t", "x")),
        ('python -c \'__import__("os").system("t x")\'', ("t", "x")),
        ('python -c \'import os; getattr(os,"system")("t x")\'', ("t", "x")),
        ('python -c \'exec("import os; os.system(\\"t x\\")")\'', ("t", "x")),
        ('python -c \'import subprocess; subprocess.run(["bash"], input="t x")\'', ("t", "x")),
        ("python -c 'import subprocess; subprocess.Popen(\"t x\".split())'", ("t", "x")),
        ("python -c 'import subprocess as s, sys; s.run(sys.argv[2:])' 9 t x", ("t", "x")),
        ("python -c 'import os, sys; os.execvp(sys.argv[1], sys.argv[1:])' t ~", ("t", "~")),
        ('python -c \'import os\nfor a in ["s", "t"]: os.system(f"{a} x")\'', ("t", "x")),
        ("perl -e 'alarm shift; exec @ARGV' 9 t x", ("t", "x")),
        ('python -c \'exec(compile(open("a.py").read(), "a", "exec"))\'', ("python3", "a.py")),
        ('echo \'import os; os.execvp("t", ["t","x"])\' | python3', ("t", "x")),
        ('python <<< \'import pty; pty.spawn(["t","x"])\'', ("t", "x")),
        ("python -c 'import shutil, os; shutil.rmtree(os.path.expanduser(\"~/x\"))'", ("rm", "-r", "~/x")),
        ("python -c 'import shutil; shutil.rmtree(\"~/x\")'", ("rm", "-r", "./~/x")),
        ('python -c \'from pathlib import Path; (Path.home()/".ssh"/"k").unlink()\'', ("rm", "~/.ssh/k")),
        ('python -c \'import os; [os.remove(p) for p in ["/a","/b"]]\'', ("rm", "/b")),
        ('python -c \'import os; d="/a"; os.unlink(f"{d}/x")\'', ("rm", "/a/x")),
        ('python -c \'import subprocess as s\ndef f(c): s.run(c)\nf(["a"]); f(["t", "x"])\'', ("t", "x")),
        ('python -c \'import subprocess as s\ndef f(*a): s.run(a)\nf("a"); f("t", "x")\'', ("t", "x")),
        ("python -c 'import os\ndef f(a, c=\"t x\"): os.system(c)\nf(1)'", ("t", "x")),
        ('python -c \'import os\npaths = ["/a", "/b"]\nfor p in paths: os.remove(p)\'', ("rm", "/b")),
        ("perl -e 'system(\"t x\")'", ("t", "x")),
        ('perl -ne \'s/"//; exec "t", "x"\'', ("t", "x")),
        ("perl -e '`t x`'", ("t", "x")),
        ("perl -e 'qx{t x}'", ("t", "x")),
        ('perl -e \'open(F, "-|", "t x")\'', ("t", "x")),
        ("perl -MFile::Path -e 'rmtree(\"/x\")'", ("rm", "-r", "/x")),
        ('ruby -e \'system("t", "x")\'', ("t", "x")),
        ("ruby -e '%x(t x)'", ("t", "x")),
        ("ruby -rfileutils -e 'FileUtils.rm_rf \"/x\"'", ("rm", "-r", "/x")),
        ("node -e \"require('child_process').execSync('t x')\"", ("t", "x")),
        ("node -e \"const {spawn}=require('child_process'); spawn('t',['x'])\"", ("t", "x")),
        ("node <<E\nrequire('child_process').exec('t x')\nE", ("t", "x")),
        ("node -e \"fs.rmSync('/x',{recursive:true})\"", ("rm", "-r", "/x")),
        ("node -e \"const p = '/home/x'; fs.unlinkSync(p)\"", ("rm", "/home/x")),
        ('deno eval \'new Deno.Command("t", {args: ["x"]}).output()\'', ("t", "x")),
        ('bun -e \'Bun.spawn(["t","x"])\'', ("t", "x")),
        ("php -r 'shell_exec(\"t x\");'", ("t", "x")),
        ("php -r 'unlink(\"/x\");'", ("rm", "/x")),
        ("awk 'BEGIN { system(\"t x\") }'", ("t", "x")),
        ("awk 'BEGIN { \"t x\" | getline z }'", ("t", "x")),
        ("awk '{ print $1 | \"t x\" }' f", ("t", "x")),
    ],
)
def test_dangerous_calls_become_commands(line: str, expected: tuple[str, ...]) -> None:
    """A dangerous call with literal arguments is recorded as the equivalent command."""
    script = parse(line)

    assert not script.uncertain
    assert expected in [command.words for command in script.commands]


@pytest.mark.parametrize(
    "line",
    [
        'python -c \'open("/etc/x","w")\'',
        'python -c \'from pathlib import Path; Path("/etc/x").write_text("a")\'',
        'perl -e \'open(my $f, ">", "/etc/x")\'',
        "perl -e 'open(F, \">/etc/x\")'",
        'ruby -e \'File.write("/etc/x", "a")\'',
        "node -e \"fs.writeFileSync('/etc/x','a')\"",
        "node -e \"const p = '/etc/x'; fs.writeFileSync(p, 'a')\"",
        'php -r \'file_put_contents("/etc/x","a");\'',
        'awk \'BEGIN { print "a" > "/etc/x" }\'',
    ],
)
def test_a_file_written_by_code_is_a_redirection(line: str) -> None:
    """Writing a literal path is recorded like a redirection to it."""
    assert "/etc/x" in [one.target for command in parse(line).commands for one in command.redirects if one.writes]


@for_each_row(
    "line",
    [
        "python -c 'import os; os.system(input())'",
        "python -c 'exec(x)'",
        "python -c 'import os; os.system(\"a\" + str(()))'",
        "python -c 'import os; f = os.system; f(\"a\")'",
        "python -c 'import os; os.system(\"a\"'",
        "python -c 'import shutil; shutil.rmtree(d)'",
        "python -c 'import os; os.chdir(x); os.unlink(d)'",
        'python -c \'import os; vars(os)["system"]("a")\'',
        "python -c 'import subprocess as s\ndef f(c): s.run(c)\nmap(f, x)'",
        "python -c 'import subprocess as s\ndef f(c): s.run(c)\nf(*x)'",
        "python -c 'import subprocess as s\nclass A:\n  def f(c): s.run(c)\ndef f(c): 0\nf([\"a\"]); A.f(x)'",
        "python -c 'import os\nfor x in [" + 40 * '"a",' + "]: os.system(x)'",
        "python -c 'import os; getattr(os, n)(\"a\")'",
        "python -c 'import os\nfor d, _, fs in os.walk(\"/\"):\n  for f in fs: os.remove(os.path.join(d, f))'",
        "cd ~ && python -c 'import os\nfor d, _, fs in os.walk(\".\"):\n  for f in fs: os.remove(os.path.join(d, f))'",
        "python -c 'import os, sys\nfor f in os.listdir(sys.argv[1]): os.remove(f)' /",
        "node -e \"fs.readdirSync('/').forEach(f => fs.unlinkSync(f))\"",
        'python -c \'import os; os.__dict__["system"]("a")\'',
        "python -c 'import ctypes'",
        "python -c 'import cffi'",
        "python -c 'f = globals()'",
        "python -c 'f = locals()'",
        "python -c 'f = a.__globals__'",
        "python -c 'f = __builtins__'",
        "python -c 'f = a.__subclasses__()'",
        "python -c 'f = a.__getattribute__(b)'",
        "python -c 'f = __loader__'",
        "python -c '" + "a=b;b=a;" * 9 + 'open("/etc" + a, "w"); open(a,"w")\'',
        'python -c "$CODE"',
        "perl -e 'system $x'",
        'perl -e \'eval "a" . "b"\'',
        "ruby -e 'Kernel.send(:system, x)'",
        "node -e \"require('child_process')['ex'+'ec']('a')\"",
        "node -e \"const {execSync: e}=require('child_process'); e('a')\"",
        'node -e "fs.rmSync(p, {recursive: true})"',
        "node -e \"const p = os.homedir() + '/x'; fs.unlinkSync(p)\"",
        'php -r \'$f="system"; $f("a");\'',
        "awk '{ system(\"rm \" $1) }' f",
        "awk '{ print | $1 }' f",
    ],
)
def test_dynamic_code_is_uncertain(line: str) -> None:
    """A dangerous call without literal arguments, or an indirect one, makes the result uncertain."""
    assert parse(line).uncertain


@pytest.mark.parametrize(
    ("line", "unchecked"),
    [
        ("octave --eval 'x = load(\"/srv/data.txt\")'", True),
        ("julia -e 'println(1)'", False),
        ("lua /srv/a.lua", False),
    ],
)
def test_code_in_other_languages_is_unchecked_outside_the_workspace(line: str, *, unchecked: bool) -> None:
    """Code that no reader understands is reported if it names a place outside the workspace."""
    assert bool(parse(line).unchecked) is unchecked


@pytest.mark.parametrize("name", ["CC", "AWS_PAGER", "KUBE_EDITOR", "GIT_SSH_COMMAND"])
def test_the_command_in_a_variable_is_found(name: str) -> None:
    """Some variables hold a command that the next program runs."""
    assert ("t", "x") in [command.words for command in parse(f"{name}='t x' make").commands]
