"""The OpenTelemetry Collector decodes our spans, and passes on what it understood."""

import itertools
import json
import time
from pathlib import Path

import install
from checks import expect
from gateway import Gateway, postgres
from programs import environment, eventually, free_address, request, running, wait_until_listening
from web import Json, Request, Response, serving

SECRET = "whsec_MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3"
CONFIGURATION = """
[source.ci]
provider = "token"
secrets = [{{ env = "SECRET" }}]

[[forward]]
name = "app"
from = "ci"
to = "http://{app}/"
secret = {{ env = "SECRET" }}
retry = ["100ms"]
"""
TRACE, SENDER = "0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331"
STATUS_ERROR = 2


def attributes(owner: Json) -> Json:
    return {one["key"]: one["value"] for one in owner["attributes"]}


def trace(gateway: Gateway, spans: list[Json]) -> None:
    """Sends an event whose first attempt fails."""
    parents: list[str | None] = []

    def handle(asked: Request) -> Response:
        parents.append(asked.headers.get("traceparent"))
        return Response({}, 500 if len(parents) == 1 else 200)

    app = gateway.enter_context(serving(handle))
    gateway.configure(CONFIGURATION.format(app=app), SECRET=SECRET, OTEL_RESOURCE_ATTRIBUTES="city=Z%C3%BCrich")
    gateway.start()
    start = time.time_ns()
    headers = {"authorization": f"Bearer {SECRET}", "traceparent": f"00-{TRACE}-{SENDER}-01"}
    request(gateway.ingest, "/in/ci", headers | {"content-type": "application/json"}, '{"type": "deploy"}')
    eventually("four spans", lambda: len(spans) >= 4)
    spans.sort(key=lambda span: (span["name"], int(span["startTimeUnixNano"])))
    expect("names", [span["name"] for span in spans], ["attempt app", "attempt app", "receive ci", "record ci"])
    *attempts, receive, record = spans
    expect(
        "the trace and each parent",
        [(span["traceId"], span.get("parentSpanId")) for span in spans],
        [(TRACE, parent) for parent in (record["spanId"], record["spanId"], SENDER, receive["spanId"])],
    )
    expect("the application's parents", parents, [f"00-{TRACE}-{span['spanId']}-01" for span in attempts])
    times = [[start, int(span["startTimeUnixNano"]), int(span["endTimeUnixNano"]), time.time_ns()] for span in spans]
    expect("times", times, [sorted(one) for one in times])
    (delivery,) = gateway.items("deliveries")
    ids = [attributes(span).get("hookgate.delivery") for span in spans]
    expect("the delivery's id", ids, [{"stringValue": delivery["id"]}] * 4)
    expect(
        "the attempts' results",
        [(attributes(span).get("http.response.status_code"), span["status"].get("code")) for span in attempts],
        [({"intValue": "500"}, STATUS_ERROR), ({"intValue": "200"}, None)],
    )
    resource = [receive["resource"].get(key) for key in ("service.name", "city")]
    expect("the resource", resource, [{"stringValue": "hookgate"}, {"stringValue": "Zürich"}])


def check(hookgate: Path) -> None:
    program, address = install.collector(), free_address()
    spans: list[Json] = []

    def keep(asked: Request) -> Response:
        for batch in json.loads(asked.body)["resourceSpans"]:
            resource = {"resource": attributes(batch["resource"])}
            spans.extend([span | resource for scope in batch["scopeSpans"] for span in scope["spans"]])
        return Response({})

    with postgres(hookgate) as server, serving(keep) as backend:
        settings = {
            "receivers": {"otlp": {"protocols": {"http": {"endpoint": address}}}},
            "exporters": {"otlp_http": {"endpoint": f"http://{backend}", "encoding": "json", "compression": "none"}},
            "service": {"pipelines": {"traces": {"receivers": ["otlp"], "exporters": ["otlp_http"]}}},
        }
        env, log = environment(SETTINGS=json.dumps(settings)), server / "collector.log"
        with running([program, "--config=env:SETTINGS"], server, env, log) as process:
            wait_until_listening(address, process, log)
            for protocol, compression in itertools.product(("http/json", "http/protobuf"), ("none", "gzip")):
                print(f"  {protocol}, compression {compression}", flush=True)
                spans.clear()
                with Gateway(hookgate, server) as gateway:
                    gateway.env |= {
                        "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://{address}",
                        "OTEL_EXPORTER_OTLP_PROTOCOL": protocol,
                        "OTEL_EXPORTER_OTLP_COMPRESSION": compression,
                    }
                    trace(gateway, spans)
                lines = (gateway.folder / "gateway.log").read_text().splitlines()
                complaints = [line for line in lines if "traces.dropped" in line or "traces.retrying" in line]
                expect("the collector's answers are understood", complaints, [])
