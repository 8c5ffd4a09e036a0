"""A Kubernetes API server on loopback, and a stand-in for the kubelet that runs its pods' containers."""

import base64
import json
import os
import secrets
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from host import Failure, run
from sandbox import Container, eventually, free_port, request

NAMESPACE = "webhooks"


@dataclass
class Pod:
    """One container of a pod. All pods share loopback, so `ports` maps the names of its ports to free ones."""

    spec: Any
    container: Container
    command: list[str]
    ports: dict[str, int]

    def passes(self, probe: str) -> bool:
        get = self.spec[probe]["httpGet"]
        return request(self.ports[get["port"]], get["path"], {}) in range(200, 400)


@dataclass
class Cluster:
    work: Path
    image: Path
    env: dict[str, str]

    def kubectl(self, *arguments: str | Path) -> str:
        return run("kubectl", f"--cache-dir={self.work}/cache", *arguments, env=self.env)

    def get(self, *what: str) -> Any:
        return json.loads(self.kubectl("get", *what, "--output=json"))

    def all(self, kinds: str) -> list[Any]:
        return self.get(kinds)["items"]

    def create(self, resource: object, *options: str) -> None:
        (self.work / "resource.json").write_text(json.dumps(resource))
        self.kubectl("create", f"--filename={self.work}/resource.json", *options)

    def create_secret(self, name: str, **data: str) -> None:
        self.create({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data})

    def secret(self, name: str) -> dict[str, str]:
        return {key: base64.b64decode(value).decode() for key, value in self.get("secret", name)["data"].items()}

    def pod(self, workload: Any, name: str) -> Pod:
        """Prepares a container from what the API server holds now. Fails if admission refuses the pod."""
        template = workload["spec"]["template"]["spec"]
        claims = [claim["metadata"]["name"] for claim in workload["spec"].get("volumeClaimTemplates", [])]
        volumes = template["volumes"] + [{"name": c, "persistentVolumeClaim": {"claimName": c}} for c in claims]
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "pod"}, "spec": template | {"volumes": volumes}}
        self.create(pod, "--dry-run=server")

        [spec] = [one for one in template.get("initContainers", []) + template["containers"] if one["name"] == name]
        env = {"PATH": "/usr/local/bin"}
        for source in spec.get("envFrom", []):
            env |= self.secret(source["secretRef"]["name"])
        moved = {}
        for variable in spec["env"]:
            if reference := variable.get("valueFrom", {}).get("secretKeyRef"):
                value = self.secret(reference["name"])[reference["key"]]
            else:
                value = variable["value"]
                address, _, port = value.rpartition(":")
                if address in ["0.0.0.0", "127.0.0.1"]:
                    moved[address, int(port)] = free_port()
                    value = f"127.0.0.1:{moved[address, int(port)]}"
            env[variable["name"]] = value
        # Only a listener on all addresses can be reached from outside its pod.
        ports = {port["name"]: moved["0.0.0.0", port["containerPort"]] for port in spec.get("ports", [])}

        security = template["securityContext"]
        container = Container(self.image, f"{security['runAsUser']}:{security['runAsGroup']}", "/etc/hookgate", env)
        for mount in spec["volumeMounts"]:
            [volume] = [volume for volume in volumes if volume["name"] == mount["name"]]
            if "persistentVolumeClaim" in volume:
                folder = self.work / f"{volume['name']}-{workload['metadata']['name']}-0"
                folder.mkdir(exist_ok=True)
                os.chown(folder, 0, security["fsGroup"])
                folder.chmod(0o2775)
                container.volumes[mount["mountPath"]] = folder
            elif "emptyDir" in volume:
                folder = Path(tempfile.mkdtemp(dir=self.work))
                folder.chmod(0o777)
                container.volumes[mount["mountPath"]] = folder
            else:
                container.files[mount["mountPath"]] = self.projected(volume)
        return Pod(spec, container, ["hookgate", *spec["args"]], ports)

    def projected(self, volume: Any) -> Path:
        if "secret" in volume:
            files = self.secret(volume["secret"]["secretName"])
        else:
            files = self.get("configmap", volume["configMap"]["name"])["data"]
        folder = Path(tempfile.mkdtemp(dir=self.work))
        folder.chmod(0o755)
        for name, text in files.items():
            (folder / name).write_text(text)
            (folder / name).chmod(0o644)
        return folder

    def run_job(self, job: Any) -> tuple[bool, str]:
        """Runs the containers in order, and reports as the job controller would. Returns the success and the log."""
        template, log, code = job["spec"]["template"]["spec"], "", 0
        for container in template.get("initContainers", []) + template["containers"]:
            if code == 0:
                pod = self.pod(job, container["name"])
                code, output = pod.container.run(pod.command)
                log += output
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        kinds = ["FailureTarget", "Failed"] if code else ["SuccessCriteriaMet", "Complete"]
        status = {"startTime": now, "conditions": [{"type": kind, "status": "True"} for kind in kinds]}
        status |= {"failed": 1} if code else {"succeeded": 1, "completionTime": now}
        patch = json.dumps({"status": status})
        self.kubectl("patch", "job", job["metadata"]["name"], "--subresource=status", "--type=merge", "--patch", patch)
        return code == 0, log

    def helm(self, *arguments: str | Path) -> tuple[bool, str]:
        """Runs a command that starts one job, and that job. Returns whether both succeeded, and their output."""
        with background(["helm", *arguments, "--timeout=2m"], self.work / "helm.log", self.env) as helm:
            while not (jobs := [job for job in self.all("jobs") if not job["status"]]):
                if helm.poll() is not None:
                    raise Failure(f"helm ended without a job\n{(self.work / 'helm.log').read_text()}")
            is_done, log = self.run_job(jobs[0])
            has_succeeded = helm.wait() == 0
        log += (self.work / "helm.log").read_text()
        if has_succeeded != is_done:
            raise Failure(f"helm and its job ended differently\n{log}")
        return is_done, log


@contextmanager
def background(command: list[str | Path], log: Path, env: dict[str, str]) -> Iterator[subprocess.Popen[bytes]]:
    with log.open("w") as file, subprocess.Popen(command, env=env, stdout=file, stderr=file) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def cluster(work: Path, image: Path) -> Iterator[Cluster]:
    """Its namespace admits only pods that meet the restricted Pod Security Standard."""
    etcd, peer, port = f"http://127.0.0.1:{free_port()}", f"http://127.0.0.1:{free_port()}", free_port()
    token = secrets.token_hex()
    (work / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
    run("openssl", "genrsa", "-out", work / "accounts.key", "2048")
    server = {"server": f"https://127.0.0.1:{port}", "certificate-authority": f"{work}/certificates/apiserver.crt"}
    kubeconfig = {
        "clusters": [{"name": "local", "cluster": server}],
        "users": [{"name": "admin", "user": {"token": token}}],
        "contexts": [{"name": "local", "context": {"cluster": "local", "user": "admin", "namespace": NAMESPACE}}],
        "current-context": "local",
    }
    (work / "kubeconfig").touch(0o600)
    (work / "kubeconfig").write_text(json.dumps(kubeconfig))
    env = {"PATH": os.environ["PATH"], "HOME": str(work), "KUBECONFIG": f"{work}/kubeconfig"}
    commands = [
        f"""etcd --data-dir={work}/etcd --listen-client-urls={etcd} --advertise-client-urls={etcd}
            --listen-peer-urls={peer} --initial-advertise-peer-urls={peer} --initial-cluster=default={peer}""",
        f"""kube-apiserver --etcd-servers={etcd} --bind-address=127.0.0.1 --advertise-address=127.0.0.1
            --secure-port={port} --cert-dir={work}/certificates --token-auth-file={work}/tokens.csv
            --service-account-key-file={work}/accounts.key --service-account-signing-key-file={work}/accounts.key
            --service-account-issuer=https://kubernetes.default.svc --service-cluster-ip-range=10.96.0.0/24
            --endpoint-reconciler-type=none --authorization-mode=RBAC""",
    ]
    cluster = Cluster(work, image, env)

    def is_ready() -> bool:
        try:
            return cluster.kubectl("get", "--raw=/readyz") == "ok"
        except Failure:
            return False

    with ExitStack() as servers:
        for command in map(str.split, commands):
            servers.enter_context(background([*command], work / f"{command[0]}.log", env))
        eventually(is_ready, "the API server starts", (work / "kube-apiserver.log").read_text)
        cluster.kubectl("create", "namespace", NAMESPACE)
        cluster.kubectl("label", "namespace", NAMESPACE, "pod-security.kubernetes.io/enforce=restricted")
        cluster.kubectl("create", "serviceaccount", "default")
        yield cluster
