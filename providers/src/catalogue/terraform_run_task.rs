//! HCP Terraform run tasks sign the body with HMAC-SHA512. The signature is hex-encoded. The key is the HMAC key of the
//! task.
//! <https://developer.hashicorp.com/terraform/cloud-docs/api-docs/run-tasks/run-tasks-integration>
//!
//! - The body holds an access token for reporting the task's result, so protect stored payloads as carefully as that
//!   token.
//! - When you enable a task, Terraform sends a request with the access token `test-token` and expects a 200 response.

use crate::handshake::{Answer, Handshake, Proof, When};
use crate::locate::Locate::{Header, Json};
use crate::scheme::{Hash, Scheme, Signed};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "terraform-run-task",
    title: "HCP Terraform run tasks",
    docs: "https://developer.hashicorp.com/terraform/cloud-docs/api-docs/run-tasks/run-tasks-integration",
    scheme: Scheme::Signed(Signed::hex(Header("x-tfc-task-signature")).hash(Hash::Sha512)),
    delivery_id: &[Json("/task_result_id")],
    event_type: &[Json("/stage")],
    ordering_key: &[Json("/run_id"), Json("/workspace_id")],
    version: &[Json("/run_created_at")],
    handshake: &[Handshake {
        when: &[When::Is(Json("/access_token"), "test-token")],
        proof: Proof::Signature,
        answer: Answer::Empty,
    }],
    covers: Coverage {
        body: true,
        id: true,
        event_type: true,
        time: false,
    },
    quirks: "Terraform expects a 200 response at once. Send the task's result later, to the URL in the request's JSON \
             field `task_result_callback_url`. Terraform's notifications use a different signature scheme than its run \
             tasks. For notifications, use the provider `terraform`.",
    samples: &[Sample {
        event: "post_plan",
        headers: &[("content-type", "application/json")],
        body: r#"{"payload_version":1,"stage":"post_plan","access_token":"demo.task-token","task_result_id":"{{id}}","task_result_enforcement_level":"mandatory","task_result_callback_url":"https://app.terraform.io/api/v2/task-results/{{id}}/callback","run_id":"{{object}}","run_created_at":"{{now_rfc3339}}","workspace_id":"ws-118","workspace_name":"prod","organization_name":"kestrel"}"#,
        object: "run-7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
