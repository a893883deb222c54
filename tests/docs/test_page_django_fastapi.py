"""The programs of the page about Django and FastAPI, and the tests of the page about workers, as printed."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

HOW_TO = Path(__file__).parents[2] / "docs" / "how-to"
FILES = {
    "mysite/settings.py": """
INSTALLED_APPS = ["shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "database"}}
""",
    "shop/__init__.py": "",
    "shop/models.py": """
from django.db import models

class Order(models.Model):
    is_confirmed = models.BooleanField(default=False)
""",
    "test_web.py": """
import asyncio, subprocess, sys
import django
from django.core.management import call_command
from django.db import transaction
from claudebench import Client
from claudebench.testing import eventually

def test_django(run_worker):
    django.setup()
    call_command("migrate", run_syncdb=True)
    from shop import tasks, views
    with transaction.atomic():
        views.place_order(None)
        transaction.set_rollback(True)
    views.place_order(None)
    worker = subprocess.Popen([sys.executable, "-m", "django", "worker"])
    try:
        with Client() as client:
            assert len(client.call("task.list")["tasks"]) == 1
            assert client.call("task.wait", id="t-1", timeoutMs=60_000)["status"] == "completed"
        assert tasks.count_confirmed.enqueue().result(60) == 1
        assert tasks.export.enqueue().result(60) == [1]
    finally:
        worker.terminate()
        assert worker.wait() == 0

def test_fastapi(run_worker):
    from fastapi.testclient import TestClient
    from main import app
    with TestClient(app) as web:
        assert web.post("/reports?month=May").json() == {"id": "t-1"}
        done = {"status": "completed", "report": "the report for May", "error": None}
        assert [web.get(f"/reports/{each}").status_code for each in ("t-99", "abc")] == [404, 404]
        asyncio.run(eventually(lambda: web.get("/reports/t-1").json() == done))

def test_an_earlier_connection_is_replaced(run_worker):
    from images import resize, worker
    worker.client
    run_worker(worker)
    assert resize.enqueue(width=1).id == "t-1"
""",
}


def read_programs(page: str) -> list[str]:
    return re.findall(r"```python\n(.*?)```", (HOW_TO / page).read_text(), re.DOTALL)


def test_the_programs_run_against_the_server_of_the_fixture(tmp_path: Path) -> None:
    """The Django project, the FastAPI program and the test of a task work, and use no server of the user."""
    files = FILES | {each.split()[1]: each for each in read_programs("django-fastapi.md")}
    workers = read_programs("workers.md")
    files["images.py"] = workers[0].replace("concurrency=4", 'url="http://127.0.0.1:1"')
    files["conftest.py"] = next(each for each in workers if "pytest_plugins" in each)
    files["test_images.py"] = next(each for each in workers if "run_worker" in each)
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    environment = os.environ | {
        "CLAUDEBENCH_URL": "http://127.0.0.1:1",
        "DJANGO_SETTINGS_MODULE": "mysite.settings",
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    }

    ran = subprocess.run(
        [sys.executable, "-m", "pytest"], cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
    )

    assert ran.returncode == 0, ran.stdout + ran.stderr
    assert "4 passed" in ran.stdout
