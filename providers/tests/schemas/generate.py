"""Lists the event types of eight providers, each with the names of its id and time fields. See README.md."""

import json
import re
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import yaml

Fields = dict[str, Any]
Events = Iterator[tuple[str, Fields]]

MAX_DEPTH = 3
ID_FIELD = re.compile(
    r"(.*_)?id|number|token|sha|ref|context|locale|cycle_index|property_name|channel|user|customer|account|ts"
    r"|(deleted|message|thread)_ts|slug|reaction|ref_type|head_sha"
)
TIME_FIELD = re.compile(r"(.*_)?(updated|started|completed|finished|pushed|changed)_at|resource_version|event_ts")
MEMBER = re.compile(r"( +)(?:readonly )?(\w+)\??:\s*(.*)")


def outline(body: Fields, depth: int = 1) -> Fields:
    """Keeps the names of id and time fields. Their values become placeholders, which the test fills in."""
    kept: Fields = {}
    for name, value in body.items():
        if isinstance(value, dict):
            is_nested_user = depth > 1 and "login" in value and name not in ("user", "account")
            if depth < MAX_DEPTH and not is_nested_user and (inner := outline(value, depth + 1)):
                kept[name] = inner
        elif TIME_FIELD.fullmatch(name) and depth < MAX_DEPTH:
            kept[name] = {"resource_version": "MILLISECONDS", "event_ts": "DECIMAL"}.get(name, "DATE")
        elif ID_FIELD.fullmatch(name) and not isinstance(value, list):
            is_secondary = depth > 1 and name.endswith("_id") and "id" in body
            if not is_secondary or name == "run_id":
                kept[name] = "ID"
    return kept


def declarations(folder: Path) -> dict[str, Fields]:
    """Reads the members of TypeScript interfaces by their indentation. Of namesakes, the outermost is kept."""
    found: dict[str, tuple[int, Fields]] = {}
    block = re.compile(r"^( *)(?:export )?(?:interface|type) (\w+)[^\n;]*\{\n(.*?)^\1\}", re.MULTILINE | re.DOTALL)
    for file in sorted(folder.rglob("*.d.ts")):
        text = re.sub(r"/\*\*.*?\*/ ?", "", file.read_text(), flags=re.DOTALL)
        for indent, name, body in block.findall(text):
            if name not in found or len(indent) < found[name][0]:
                found[name] = (len(indent), members(body))
    return {name: fields for name, (_, fields) in found.items()}


def members(body: str) -> Fields:
    root: Fields = {}
    parents: list[tuple[int, Fields]] = [(0, root)]
    for member in filter(None, map(MEMBER.fullmatch, body.splitlines())):
        indent, name, kind = len(member[1]), member[2], member[3].rstrip(";")
        while parents[-1][0] >= indent:
            parents.pop()
        nested: Fields = {}
        parents[-1][1][name] = nested if kind.endswith("{") else kind
        parents.append((indent, nested))
    return root


def instance(schema: Fields, document: Fields, depth: int) -> Fields | None:
    """An object with every property of an OpenAPI schema, or None for other types."""
    if "$ref" in schema:
        return instance(document["components"]["schemas"][schema["$ref"].split("/")[-1]], document, depth)
    if depth == 0:
        return None
    fields: Fields = {}
    for part in schema.get("allOf", []) + schema.get("oneOf", []) + schema.get("anyOf", []):
        for name, value in (instance(part, document, depth) or {}).items():
            fields.setdefault(name, value)
    for name, value in schema.get("properties", {}).items():
        fields[name] = instance(value, document, depth - 1)
    return fields or None


def github(folder: Path) -> Events:
    document = json.loads((folder / "generated/api.github.com.json").read_text())
    for webhook in document["webhooks"].values():
        event, _, action = webhook["post"]["operationId"].replace("-", "_").partition("/")
        schema = webhook["post"]["requestBody"]["content"]["application/json"]["schema"]
        body = outline(instance(schema, document, MAX_DEPTH + 1) or {})
        body.pop("enterprise", None)
        if "repository" in body:
            body["repository"] = {name: it for name, it in body["repository"].items() if isinstance(it, str)}
        yield (f"{event}.{action}", {"action": action, **body}) if action else (event, body)


def stripe(folder: Path) -> Events:
    resources = folder / "cjs/resources"
    snapshots = (resources / "Events.d.ts").read_text()
    scopes = {"": declarations(resources)}
    for file in resources.glob("*.d.ts"):
        for name, body in re.findall(r"^export interface (\w+) \{\n(.*?)^\}", file.read_text(), re.M | re.S):
            scopes[""][name] = members(body)

    for event, kind in re.findall(r"EventBase \{\s+type: '(.*?)';.*? object: ([\w.]+)", snapshots, re.DOTALL):
        # Of these unions, one member stands for all.
        scope, _, name = {"ExternalAccount": "Card", "CustomerSource": "Card"}.get(kind, kind).rpartition(".")
        if scope not in scopes:
            scopes[scope] = declarations(resources / scope)
        fields = scopes[scope][name]
        state = {"object": fields["object"].strip("'"), **outline(fields, MAX_DEPTH)}
        yield event, {"type": event, "created": "SECONDS", "data": {"object": state}}

    for name, fields in declarations(resources / "V2/Core").items():
        if name.endswith("EventNotification") and "type" in fields:
            event = fields["type"].strip("'")
            related = {"related_object": {"id": "ID"}} if "related_object" in fields else {}
            yield event, {"type": event, "created": "DATE", **related}


def paddle(folder: Path) -> Events:
    notifications = folder / "dist/types/notifications"
    types = declarations(notifications)
    names = dict(re.findall(r'(\w+) = "(.*?)"', (notifications / "helpers/types.d.ts").read_text()))
    for file in notifications.glob("events/*/*-event.d.ts"):
        if found := re.search(r"EventName\.(\w+);.*IEventsResponse<(?:Omit<)?(\w+)", file.read_text(), re.DOTALL):
            event = names[found[1]]
            yield event, {"event_type": event, "occurred_at": "DATE", "data": outline(types[found[2]])}


def chargebee(folder: Path) -> Events:
    types = declarations(folder / "types/resources")
    for name, event in re.findall(r"(\w+) = '(\w+)',", (folder / "types/resources/WebhookEvent.d.ts").read_text()):
        content = {field: types.get(kind, {}) for field, kind in types.get(f"{name}Content", {}).items()}
        yield event, {"event_type": event, "occurred_at": "SECONDS", "content": outline(content)}


def slack(folder: Path) -> Events:
    types = declarations(folder / "dist/events")
    types["MessageEvent"] = types["AllMessageEvents"] = {"ts": "string", "user": "string"}
    for name, fields in types.items():
        if name.endswith("Event") and "type" in fields:
            labels = {key: fields[key].split("'")[1] for key in ("type", "subtype") if "'" in fields.get(key, "")}
            event = {key: types.get(it, it) if isinstance(it, str) else it for key, it in fields.items()}
            body = {"team_id": "ID", "event_time": "SECONDS", "event": {**labels, **outline(event)}}
            yield ":".join(labels.values()), body


def shopify(folder: Path) -> Events:
    for file in (folder / "providers/shopify/2024-10").glob("*.json"):
        capture = json.loads(file.read_text())
        yield capture["topic"], outline(capture["body"])


def gitlab(folder: Path) -> Events:
    for file in (folder / "testdata/webhooks").glob("*.json"):
        body = json.loads(file.read_text())
        fields = outline(body)
        labels = {name: body[name] for name in ("object_kind", "event_name") if name in body}
        if body.get("object_kind") == "pipeline":
            fields["object_attributes"]["status"] = body["object_attributes"]["status"]
        yield f"{next(iter(labels.values()))}:{file.stem}", {**labels, **fields}


def meta(folder: Path) -> Events:
    document = yaml.load((folder / "business-messaging-api_v23.0.yaml").read_text(), yaml.CSafeLoader)
    schemas = document["components"]["schemas"]

    def entry(field: str, **lists: list[Fields]) -> Fields:
        value = {"metadata": outline(dict.fromkeys(schemas["Metadata"]["properties"])), **lists}
        return {"entry": [{"id": "ID", "changes": [{"field": field, "value": value}]}]}

    contacts = [outline(dict.fromkeys(schemas["ContactProfile"]["properties"]))]
    for kind in [*schemas["IncomingMessage"]["discriminator"]["mapping"], "system"]:
        yield f"messages:{kind}", entry("messages", contacts=contacts, messages=[{"id": "ID", "type": kind}])

    status = schemas["Statuses"]["properties"]
    for name in status["status"]["enum"]:
        fields = {**outline(dict.fromkeys(status)), "status": name, "timestamp": "SECONDS"}
        yield f"messages:status_{name}", entry("messages", statuses=[fields])

    for field in schemas["Change"]["properties"]["field"]["enum"]:
        if field != "messages":
            yield field, entry(field, groups=[outline(dict.fromkeys(schemas["Groups"]["properties"]))])


PROVIDERS: list[Callable[[Path], Events]] = [chargebee, github, gitlab, meta, paddle, shopify, slack, stripe]


def main() -> None:
    for read in PROVIDERS:
        events = dict(read(Path(sys.argv[1]) / read.__name__))
        lines = [f"{name}\t{json.dumps(events[name], separators=(',', ':'))}\n" for name in sorted(events)]
        Path(__file__).with_name(f"{read.__name__}.tsv").write_text("".join(lines))


if __name__ == "__main__":
    main()
