"""Takes the Helm chart through a release's life, and runs its containers. `deploy/helm/check` starts this."""

import json
import tempfile
import tomllib
from pathlib import Path
from typing import Any

import sandbox
from cluster import Cluster, cluster
from host import ROOT, Failure, main, run
from sandbox import Postgres, eventually, expect, is_acknowledged, request

CHART = ROOT / "deploy/helm/hookgate"
SECRET, TOKEN = "0123456789abcdef0123456789abcdef", "fedcba9876543210fedcba9876543210"
SEALING_KEY = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="
PLAIN = """
# Text that must survive templates: {{ .Release.Name }} $(HOME) "é" \\n
[source.github]
provider = "github"
secrets = [{ env = "GITHUB_SECRET" }]

[[pull]]
name = "builds"
from = "github"
"""
BUFFERING = f"""{PLAIN}
[server]
shutdown_grace = "2m"

[intake]
log = "local"

[[operator.token]]
name = "monitor"
role = "read"
secret = {{ file = "/run/secrets/tokens/monitor" }}
"""
VALUES = {"config": PLAIN, "database": {"secretName": "hookgate"}, "envSecrets": ["hookgate"]}
SPLIT = {
    "config": BUFFERING,
    "splitRoles": True,
    "fileSecrets": ["tokens"],
    "operatorService": {"enabled": True},
    "ingress": {"enabled": True, "host": "hooks.example.com", "className": "nginx", "tlsSecretName": "tls"},
    "migration": {"database": {"secretName": "direct", "secretKey": "url"}},
    "podLabels": {"team": "payments"},
    "nodeSelector": {"kubernetes.io/os": "linux"},
}
# Values that can't work, by a word of the message.
REFUSED = {
    "database.secretName": {"database": {"secretName": ""}},
    "readable in a ConfigMap": {"config": '[database]\nurl = "postgres://app:password@db/app"'},
    "not TOML": {"config": "hookgate.toml"},
    "must be a table": {"config": "[[intake]]"},
    "shutdown_grace": {"config": "[server]\nshutdown_grace = 30"},
    "max_body": {"config": "[server]\nmax_body = 25"},
    "operator.token": {"operatorService": {"enabled": True}},
    "HOOKGATE__INTAKE__LOG": {"env": [{"name": "HOOKGATE__INTAKE__LOG", "value": "local"}]},
    "ingress.host": {"ingress": {"enabled": True}},
    "replicaCount": {"replicaCount": 3},
}


def values(work: Path, changes: dict[str, Any]) -> str:
    (work / "values.json").write_text(json.dumps(VALUES | changes))
    return f"--values={work}/values.json"


def check_templates(work: Path) -> None:
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    lines = run("helm", "show", "chart", CHART).splitlines()
    expect({f"version: {version}", f"appVersion: {version}"} <= set(lines), "Chart.yaml has the program's version")
    for changes in [{}, SPLIT]:
        run("helm", "lint", "--strict", CHART, values(work, changes))
    for word, changes in REFUSED.items():
        try:
            run("helm", "template", CHART, values(work, changes))
            said = "nothing was refused"
        except Failure as failure:
            said = str(failure)
        expect(word in said, f"a refusal says `{word}`", said)


def check_body_limit(work: Path) -> None:
    annotation = "nginx.ingress.kubernetes.io/proxy-body-size"
    ingress = {"enabled": True, "host": "hooks.example.com"}
    cases = [
        ({"ingress": ingress}, f'"{25 << 20}"'),
        ({"ingress": ingress, "config": '[source.large]\nmax_body = "40MB"'}, f'"{40 << 20}"'),
        ({"ingress": ingress | {"annotations": {annotation: "8m"}}}, "8m"),
    ]
    for changes, limit in cases:
        manifest = run("helm", "template", CHART, "--show-only=templates/ingress.yaml", values(work, changes))
        expect(f"{annotation}: {limit}" in manifest, f"the ingress accepts bodies of {limit}", manifest)


def selected(selector: dict[str, str], workloads: list[Any]) -> list[str]:
    pods = {one["metadata"]["name"]: one["spec"]["template"]["metadata"]["labels"] for one in workloads}
    return [name for name, labels in pods.items() if selector.items() <= labels.items()]


def workloads(cluster: Cluster) -> list[Any]:
    return cluster.all("statefulsets,deployments")


def files(cluster: Cluster) -> dict[str, str]:
    """The configuration in each ConfigMap of the gateways."""
    ours = [one for one in cluster.all("configmaps") if one["metadata"]["name"].startswith("hookgate-config-")]
    return {one["metadata"]["name"]: one["data"]["hookgate.toml"] for one in ours}


def release(cluster: Cluster, claim: str, *arguments: str | Path) -> None:
    has_succeeded, log = cluster.helm(*arguments)
    expect(has_succeeded and "schema is up to date" in log, claim, log)


def check_all_roles(cluster: Cluster, postgres: Postgres) -> None:
    [gateway] = workloads(cluster)
    expect(gateway["kind"] == "Deployment", "the default needs no storage class", gateway["kind"])
    [text] = files(cluster).values()
    expect(text == PLAIN, "the configuration arrives unchanged", text)
    pod = cluster.pod(gateway, "hookgate")
    with pod.container.start(pod.command) as process:
        for probe in ["startupProbe", "readinessProbe", "livenessProbe"]:
            eventually(lambda probe=probe: pod.passes(probe), f"the {probe} passes", process.log)
        expect(is_acknowledged(pod.ports["public"], SECRET, "first"), "an event is acknowledged", process.log())
        pod.container.succeeds(["hookgate", "deliveries", "list"], "`kubectl exec` reaches the gateway")
        postgres.stop()
        expect(is_acknowledged(pod.ports["public"], SECRET, "buffered"), "an outage is buffered by default")
        expect(pod.passes("readinessProbe") and pod.passes("livenessProbe"), "the pod stays in the service")
        postgres.start()
        eventually(lambda: postgres.pushes("hookgate") == 2, "the buffered event is stored", process.log)
        expect(process.terminate() == 0, "SIGTERM ends it with 0", process.log())


def check_split_roles(cluster: Cluster, postgres: Postgres) -> None:
    both = workloads(cluster)
    kinds = [(one["kind"], one["metadata"]["name"]) for one in both]
    expect(kinds == [("StatefulSet", "hookgate-ingest"), ("Deployment", "hookgate-worker")], "roles are split", kinds)
    grace = [one["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] for one in both]
    expect(min(grace) > 2 * 120, "the grace period follows `shutdown_grace`", grace)
    budgets = [selected(budget["spec"]["selector"]["matchLabels"], both) for budget in cluster.all("pdb")]
    expect(budgets == [["hookgate-ingest"], ["hookgate-worker"]], "each workload has a disruption budget", budgets)
    [path] = cluster.get("ingress", "hookgate")["spec"]["rules"][0]["http"]["paths"]
    service = cluster.get("service", path["backend"]["service"]["name"])["spec"]
    exposed = selected(service["selector"], both), [port["targetPort"] for port in service["ports"]]
    expect(exposed == (["hookgate-ingest"], ["public"]), "the ingress leads only to the public port", exposed)

    ingest, worker = (cluster.pod(one, "hookgate") for one in both)
    with worker.container.start(worker.command) as working:
        eventually(lambda: worker.passes("readinessProbe"), "the worker is ready", working.log)
        with ingest.container.start(ingest.command) as receiving:
            eventually(lambda: ingest.passes("readinessProbe"), "the ingest pod is ready", receiving.log)
            for pod in [ingest, worker]:
                headers = [{}, {"authorization": f"Bearer {TOKEN}"}]
                statuses = [request(pod.ports["operator"], "/metrics", one) for one in headers]
                expect(statuses == [401, 200], "the operator port needs the token from a Secret's file", statuses)
            postgres.stop()
            expect(is_acknowledged(ingest.ports["public"], SECRET, "second"), "an outage is buffered", receiving.log())
            expect(ingest.passes("readinessProbe"), "the buffering pod stays in the service")
            expect(ingest.passes("livenessProbe") and worker.passes("livenessProbe"), "no pod is restarted")
        # Leaving the block killed the pod.
        postgres.start()
        expect(postgres.pushes("hookgate") == 2, "the buffered event is only in the volume")
        successor = cluster.pod(both[0], "hookgate")
        with successor.container.start(successor.command) as receiving:
            eventually(lambda: postgres.pushes("hookgate") == 3, "the next pod stores it", receiving.log)


def check_cluster_values(cluster: Cluster, postgres: Postgres) -> None:
    """Only the job's containers run, because a gateway would ask AWS for the bucket."""
    cluster.create_secret("hookgate-postgres-app", uri=postgres.create("replicated"))
    keys = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test", "HOOKGATE_SEALING_KEY": SEALING_KEY}
    cluster.create_secret("diskless", GITHUB_SECRET=SECRET, **keys)
    example = [f"--values={ROOT}/deploy/cluster/values.yaml", "--set=envSecrets={diskless}"]
    release(cluster, "the values for a cluster install", "install", "hookgate", CHART, *example)
    [gateway] = workloads(cluster)
    volumes = [volume["name"] for volume in gateway["spec"]["template"]["spec"]["volumes"]]
    expect((gateway["kind"], volumes) == ("Deployment", ["config"]), "its gateways have no disk", volumes)


def check_release(cluster: Cluster, postgres: Postgres) -> None:
    url = postgres.create("hookgate")
    cluster.create_secret("hookgate", DATABASE_URL=url, GITHUB_SECRET=SECRET)
    cluster.create_secret("direct", url=url)
    cluster.create_secret("tokens", monitor=TOKEN)

    def upgrade(changes: dict[str, Any]) -> list[str | Path]:
        return ["upgrade", "hookgate", CHART, values(cluster.work, changes)]

    def templates() -> list[Any]:
        return [one["spec"]["template"] for one in workloads(cluster)]

    release(cluster, "the chart installs", "install", "hookgate", CHART, values(cluster.work, {}))
    check_all_roles(cluster, postgres)
    first = templates()

    has_succeeded, log = cluster.helm(*upgrade({"config": PLAIN.replace("GITHUB_SECRET", "MISSING")}))
    expect(not has_succeeded and "MISSING" in log, "a wrong configuration fails the upgrade", log)
    expect(templates() == first and list(files(cluster).values()) == [PLAIN], "and changes no pod")
    jobs = cluster.all("jobs")
    selectors = [cluster.get("service", "hookgate")["spec"]["selector"]]
    selectors += [budget["spec"]["selector"]["matchLabels"] for budget in cluster.all("pdb")]
    expect(jobs and not any(selected(one, jobs) for one in selectors), "no service or budget selects the job's pod")

    # No controller runs here, so the pod of a stuck rollout is made by hand.
    [old_file] = files(cluster)
    old_pod = first[0] | {"metadata": first[0]["metadata"] | {"name": "old"}}
    cluster.create({"apiVersion": "v1", "kind": "Pod"} | old_pod)
    release(cluster, "it upgrades", *upgrade({"config": PLAIN + "concurrency = 3\n"}))
    expect(templates() != first, "a changed configuration replaces the pods")
    expect(files(cluster).get(old_file) == PLAIN and len(files(cluster)) == 2, "an old pod keeps its file")
    cluster.kubectl("delete", "pod", "old")
    release(cluster, "it upgrades to split roles and an intake log", *upgrade(SPLIT))
    expect(len(files(cluster)) == 1, "files that no pod uses are removed", list(files(cluster)))
    check_split_roles(cluster, postgres)
    release(cluster, "it upgrades those", *upgrade(SPLIT | {"image": {"tag": "next"}}))

    release(cluster, "it rolls back", "rollback", "hookgate", "1")
    expect(templates() == first, "the pods are those of the first revision")
    manifest = run("helm", "get", "all", "hookgate", env=cluster.env)
    expect(not any(secret in manifest for secret in [SECRET, TOKEN, url]), "the release holds no secret")
    run("helm", "uninstall", "hookgate", env=cluster.env)
    left = cluster.all("deployments,statefulsets,jobs,configmaps,services,pdb,ingresses")
    expect(not left, "uninstalling leaves nothing", left)


def check(binary: Path) -> None:
    sandbox.prepare()
    with tempfile.TemporaryDirectory(prefix="hookgate-chart-") as folder:
        work = Path(folder)
        check_templates(work)
        check_body_limit(work)
        run(ROOT / "packaging/image/rootfs", binary, work / "image")
        with sandbox.postgres() as postgres, cluster(work, work / "image/root") as running:
            check_release(running, postgres)
            check_cluster_values(running, postgres)


if __name__ == "__main__":
    main(check, "deploy/helm/check BINARY")
