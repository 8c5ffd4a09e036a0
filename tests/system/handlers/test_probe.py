"""`hookgate probe` finds each classic fault, and none in the packages."""

import json

import pytest
from programs import environment, free_address, run
from stack import HERE, HOOKGATE, SECRET

CHECKS = ["repeat", "race", "lost_answer", "late_attempt", "forced_replay", "swapped", "kill"]
IN_FILE = '[[state]]\nget = "/credits"\n[[state]]\nget = "/{random}"\npointer = "/created"\nkind = "value"'


def probe(folder, env, command, states, top="", more="", **fields):
    """Returns the outcome of each check. `fields` are added to the events."""

    def event(created):
        body = {"id": "evt_{key}", "type": "invoice.paid", "created": created, "data": {"object": {"id": "{random}"}}}
        body |= fields
        return f"{{ type = '{body['type']}', body = '{json.dumps(body)}' }}"

    (folder / "bank.toml").write_text("[[route]]\npath = '/charges'\nbody = '{\"id\": \"ch_{id}\"}'\ndelay = '100ms'")
    (folder / "probe.toml").write_text(f"""
        url = "http://127.0.0.1:{env["PORT"]}"
        timeout = "30s"
        {top}
        [handler]
        {more or 'path = "/hooks"'}
        secret = "${{APP_SECRET}}"
        command = {json.dumps(command)}
        env = {{ BANK = "{{url}}" }}
        mock = "bank.toml"
        event = {event(1)}
        newer = {event(2)}
        {states}
    """)
    report = json.loads(run([HOOKGATE, "probe", "probe.toml", "--json"], folder, env, codes=[0, 1]))
    print(report)
    return {check["check"]: check["outcome"] for check in report["checks"][1:]}


def in_database(stack):
    psql = f"command = ['psql', '{stack.env['DATABASE_URL']}', '-XtAc',"
    return f"""
        [[state]]
        {psql} "select count(*) from credits"]
        [[state]]
        {psql} "select event from credits where object = '{{random}}' order by n desc limit 1"]
        kind = "value"
    """


@pytest.mark.parametrize("fault", ["none", "memory", "swallow", *CHECKS])
def test_a_classic_fault_fails_its_own_check(tmp_path, fault):
    env = environment(FAULT=fault, APP_SECRET=SECRET, PORT=free_address().split(":")[1])
    outcomes = probe(tmp_path, env, ["node", str(HERE / "apps/faulty.mjs")], IN_FILE)
    # A handler without any guard fails wherever an event comes twice.
    failing = {"repeat": set(CHECKS) - {"late_attempt", "swapped"}, "memory": ["kill"], "swallow": ["kill"]}
    assert outcomes == {check: "failed" if check in failing.get(fault, [fault]) else "passed" for check in CHECKS}


def test_the_packages_pass(stack):
    assert probe(stack.folder, stack.env, stack.command, in_database(stack)) == dict.fromkeys(CHECKS, "passed")


def test_a_write_that_survives_a_rollback_is_found(stack, capsys):
    # Like a write through another connection, a change to a sequence is not rolled back.
    stack.sql("create sequence writes; select nextval('writes')")
    state = f"[[state]]\ncommand = ['psql', '{stack.env['DATABASE_URL']}', '-XtAc', 'select last_value from writes']"
    plan = [{"tx": "order"}, {"step": "mail"}, {"tx": "receipt", "sql": "select nextval($$writes$$)"}]

    outcomes = probe(stack.folder, stack.env, stack.command, state, 'checks = ["repeat"]', type="plan", plan=plan)

    assert outcomes == {"repeat": "failed"}
    assert "after transaction 2 was rolled back" in capsys.readouterr().out


@pytest.mark.long
def test_it_signs_as_a_provider_for_a_gateway(stack):
    stack.start('order = "latest"')
    stack.app.kill()
    more = f'path = "/in/stripe"\ngateway = "http://{stack.gateway.ingest}"\nprovider = "stripe"'
    top = 'wait = "2s"\nchecks = ["swapped"]'
    assert probe(stack.folder, stack.env, stack.command, in_database(stack), top, more) == {"swapped": "passed"}
