//! Tests the records of code hosts, CI services and other tools for developers.

use hookgate_providers::{Event, Record, Stage};
use serde_json::{Value, json};

use crate::objects::events;

pub(super) const WITHOUT_RECORD: &[(&str, &str, &str)] = &[
    (
        "alchemy",
        "ADDRESS_ACTIVITY",
        "each event reports other transactions",
    ),
    (
        "cloudflare-notifications",
        "universal_ssl_event_type",
        "the notice has no correlation id, so no other belongs to it",
    ),
    ("deepgram", "", "a request has only one callback"),
    (
        "quicknode",
        "",
        "the user's filter decides what the body contains",
    ),
];

const TIME: &str = "2026-01-01T00:00:01Z";
const LATER: &str = "2026-01-01T00:00:09Z";

/// An event's type and its body.
type Sent = (&'static str, Value);

/// Puts the event's type where the provider has it.
fn event(provider: &str, (event_type, body): &Sent) -> Event {
    let mut body = body.clone();
    let (resource, action) = event_type.split_once('.').unwrap_or((event_type, ""));
    let mut headers = Vec::new();
    let header = format!("x-{provider}-event");
    match provider {
        "github" | "gitea" | "forgejo" | "sentry" => {
            let name = if provider == "sentry" {
                "sentry-hook-resource"
            } else {
                &header
            };
            headers.push((name, resource));
            body["action"] = action.into();
        }
        "gitlab" => {
            body["object_kind"] = resource.into();
            body["object_attributes"]["action"] = action.into();
        }
        "linear" => {
            body["type"] = resource.into();
            body["action"] = action.into();
        }
        "huggingface" => {
            let (scope, action) = event_type.rsplit_once('.').unwrap();
            body["event"] = json!({"scope": scope, "action": action});
        }
        "bitbucket-cloud" => headers.push(("x-event-key", *event_type)),
        "netlify" => headers.push((&header, *event_type)),
        "anthropic" => body["data"]["type"] = json!(event_type),
        "azure-devops" => body["eventType"] = json!(event_type),
        "bitbucket-server" => body["eventKey"] = json!(event_type),
        "buildkite" => body["event"] = json!(event_type),
        "cloudinary" => body["notification_type"] = json!(event_type),
        "incident-io" => body = json!({"event_type": event_type, *event_type: body}),
        "jira" => body["webhookEvent"] = json!(event_type),
        "pagerduty" => body = json!({"event": {"event_type": event_type, "data": body}}),
        _ => body["type"] = json!(event_type),
    }
    events(provider, &headers, &body).remove(0)
}

#[track_caller]
fn record(provider: &str, sent: &Sent) -> Record {
    let record = event(provider, sent).record;
    record.unwrap_or_else(|| panic!("{provider} {} has no record", sent.0))
}

/// Checks that the first event creates a record, that the others belong to it, and that `life(2)` is another record.
#[track_caller]
fn assert_one_record<const N: usize>(provider: &str, life: impl Fn(u32) -> [Sent; N]) {
    let [first, second] = [1, 2].map(|id| record(provider, &life(id)[0]));
    assert_ne!(first.name, second.name, "{provider}");
    assert_eq!(first.stage, Some(Stage::Created), "{provider}");

    for sent in &life(1)[1..] {
        let later = record(provider, sent);
        assert_eq!(
            (&later.name, later.stage),
            (&first.name, None),
            "{provider} {}",
            sent.0
        );
    }
}

#[test]
fn reviews_and_comments_belong_to_their_pull_request() {
    assert_one_record("github", |id| {
        let body = json!({"repository": {"id": 7}, "pull_request": {"id": id}, "review": {"id": 5}, "comment": {"id": 6}});
        [
            "pull_request.opened",
            "pull_request.closed",
            "pull_request_review.submitted",
            "pull_request_review_comment.created",
            "pull_request_review_comment.deleted",
        ]
        .map(|event_type| (event_type, body.clone()))
    });
    for provider in ["gitea", "forgejo"] {
        assert_one_record(provider, |id| {
            let pull = json!({"repository": {"id": 7}, "pull_request": {"id": id}});
            let comment = json!({"repository": {"id": 7}, "pull_request": {"id": id}, "issue": {"id": 9}, "comment": {"id": 6}});
            [
                ("pull_request.opened", pull.clone()),
                ("pull_request.review_requested", pull.clone()),
                ("pull_request_approved.reviewed", pull),
                ("issue_comment.created", comment.clone()),
                ("issue_comment.deleted", comment),
            ]
        });
    }
    assert_one_record("gitlab", |id| {
        let part = json!({"object_attributes": {"id": 6}, "merge_request": {"id": id}});
        [
            (
                "merge_request.open",
                json!({"object_attributes": {"id": id}}),
            ),
            ("note.create", part.clone()),
            ("emoji.revoke", part),
        ]
    });
    assert_one_record("bitbucket-cloud", |id| {
        let body =
            json!({"repository": {"uuid": "{r}"}, "pullrequest": {"id": id}, "comment": {"id": 6}});
        [
            "pullrequest:created",
            "pullrequest:approved",
            "pullrequest:comment_created",
            "pullrequest:comment_deleted",
        ]
        .map(|event_type| (event_type, body.clone()))
    });
    assert_one_record("bitbucket-server", |id| {
        let body = json!({"pullRequest": {"id": id, "toRef": {"repository": {"id": 7}}}, "comment": {"id": 6}});
        [
            "pr:opened",
            "pr:reviewer:approved",
            "pr:comment:added",
            "pr:comment:deleted",
        ]
        .map(|event_type| (event_type, body.clone()))
    });
    assert_one_record("azure-devops", |id| {
        let pull = json!({"repository": {"id": "r"}, "pullRequestId": id});
        [
            ("git.pullrequest.created", json!({"resource": pull})),
            (
                "ms.vss-code.git-pullrequest-comment-event",
                json!({"resource": {"pullRequest": pull}}),
            ),
        ]
    });
}

#[test]
fn comments_belong_to_their_issue_or_discussion() {
    for (provider, types) in [
        (
            "github",
            [
                "issues.opened",
                "issue_comment.created",
                "issue_comment.deleted",
            ],
        ),
        (
            "gitea",
            ["issues.opened", "issues.closed", "issue_comment.edited"],
        ),
        (
            "github",
            [
                "discussion.created",
                "discussion.answered",
                "discussion_comment.created",
            ],
        ),
        (
            "bitbucket-cloud",
            ["issue:created", "issue:updated", "issue:comment_created"],
        ),
        (
            "huggingface",
            [
                "discussion.create",
                "discussion.update",
                "discussion.comment.create",
            ],
        ),
        (
            "jira",
            [
                "jira:issue_created",
                "jira:issue_updated",
                "comment_deleted",
            ],
        ),
    ] {
        assert_one_record(provider, |id| {
            types.map(|event_type| {
                let mut body = json!({"repository": {"id": 7, "uuid": "{r}"}, "repo": {"id": 7}, "issue": {"id": id}, "discussion": {"id": id}});
                if event_type.contains("comment") {
                    body["comment"] = json!({"id": 6});
                }
                (event_type, body)
            })
        });
    }
    for opening in ["issue.open", "work_item.open"] {
        assert_one_record("gitlab", |id| {
            [
                (opening, json!({"object_attributes": {"id": id}})),
                (
                    "note.create",
                    json!({"object_attributes": {"id": 6}, "issue": {"id": id}}),
                ),
            ]
        });
    }
    assert_one_record("linear", |id| {
        [
            ("Issue.create", json!({"data": {"id": id}})),
            ("Comment.create", json!({"data": {"id": 6, "issueId": id}})),
            ("IssueSLA.breached", json!({"issueData": {"id": id}})),
        ]
    });
    assert_one_record("sentry", |id| {
        [
            ("issue.created", json!({"data": {"issue": {"id": id}}})),
            (
                "comment.created",
                json!({"data": {"comment_id": 6, "issue_id": id}}),
            ),
        ]
    });
    assert_one_record("azure-devops", |id| {
        let body = |resource| json!({"resource": resource, "resourceContainers": {"collection": {"id": "c"}}});
        [
            ("workitem.created", body(json!({"id": id}))),
            (
                "workitem.updated",
                body(json!({"id": 6, "revision": {"id": id}})),
            ),
            ("workitem.commented", body(json!({"id": id}))),
        ]
    });
}

#[test]
fn events_without_an_object_belong_to_the_record_that_they_name() {
    assert_one_record("anthropic", |id| {
        ["session.created", "session.thread_created"]
            .map(|event_type| (event_type, json!({"data": {"id": id}})))
    });
    assert_one_record("github", |id| {
        ["installation.created", "installation_repositories.added"]
            .map(|event_type| (event_type, json!({"installation": {"id": id}})))
    });
    assert_one_record("incident-io", |id| {
        [
            ("public_incident.incident_created_v2", json!({"id": id})),
            (
                "public_incident.incident_status_updated_v2",
                json!({"incident": {"id": id}}),
            ),
            (
                "public_incident.follow_up_created_v2",
                json!({"id": 6, "incident_id": id}),
            ),
        ]
    });
    assert_one_record("mux", |id| {
        let asset = json!({"object": {"type": "asset", "id": id}});
        [
            ("video.asset.created", asset.clone()),
            ("video.asset.static_rendition.created", asset),
            (
                "video.asset.track.created",
                json!({"object": {"type": "track", "id": 6}, "data": {"asset_id": id}}),
            ),
        ]
    });
    assert_one_record("pagerduty", |id| {
        [
            ("incident.triggered", json!({"type": "incident", "id": id})),
            (
                "incident.annotated",
                json!({"type": "incident_note", "id": 6, "incident": {"id": id}}),
            ),
        ]
    });
    assert_one_record("vercel", |id| {
        ["deployment.created", "deployment.promoted"]
            .map(|event_type| (event_type, json!({"payload": {"deployment": {"id": id}}})))
    });
}

#[test]
fn independent_work_under_one_key_has_separate_records() {
    let sent = |id: u32| {
        [
            (
                "github",
                "workflow_job.queued",
                json!({"repository": {"id": 7}, "workflow_job": {"id": id, "run_id": 1}}),
            ),
            (
                "github",
                "check_run.created",
                json!({"repository": {"id": 7}, "check_run": {"id": id, "check_suite": {"id": 1}}}),
            ),
            (
                "gitea",
                "workflow_job.queued",
                json!({"repository": {"id": 7}, "workflow_job": {"id": id}, "pull_request": {"id": 1}}),
            ),
            (
                "gitlab",
                "build",
                json!({"project": {"id": 7}, "ref": "main", "build_id": id}),
            ),
            (
                "gitlab",
                "pipeline",
                json!({"object_attributes": {"id": id}, "merge_request": {"id": 1}}),
            ),
            (
                "bitbucket-cloud",
                "repo:push",
                json!({"repository": {"uuid": "{r}"}, "push": {"changes": [{"new": {"name": id}}]}}),
            ),
            (
                "bitbucket-cloud",
                "repo:commit_status_updated",
                json!({"commit_status": {"key": id, "links": {"commit": {"href": "c"}}}}),
            ),
            (
                "bitbucket-server",
                "repo:refs_changed",
                json!({"repository": {"id": 7}, "changes": [{"refId": id}]}),
            ),
            (
                "azure-devops",
                "ms.vss-pipelines.job-state-changed-event",
                json!({"resource": {"project": {"id": "p"}, "run": {"id": 1}, "job": {"id": id}}}),
            ),
            (
                "buildkite",
                "job.started",
                json!({"build": {"id": 1}, "job": {"id": id}}),
            ),
            (
                "circleci",
                "job-completed",
                json!({"workflow": {"id": 1}, "job": {"id": id}}),
            ),
            (
                "docker-hub",
                "",
                json!({"repository": {"repo_name": "a/b"}, "push_data": {"tag": id}}),
            ),
            (
                "moralis",
                "",
                json!({"streamId": "s", "block": {"hash": id}}),
            ),
        ]
    };
    for ((provider, event_type, one), (_, _, other)) in sent(1).into_iter().zip(sent(2)) {
        let [one, other] = [one, other].map(|body| record(provider, &(event_type, body)).name);
        assert_ne!(one, other, "{provider} {event_type}");
    }
}

#[test]
fn separate_occurrences_have_no_version_to_compare() {
    for (provider, event_type, body) in [
        (
            "gitea",
            "pull_request_approved.reviewed",
            json!({"pull_request": {"id": 1, "updated_at": TIME}}),
        ),
        (
            "bitbucket-cloud",
            "pullrequest:approved",
            json!({"repository": {"uuid": "{r}"}, "pullrequest": {"id": 1, "updated_on": TIME}}),
        ),
        (
            "cloudinary",
            "eager",
            json!({"public_id": "p", "version": 1}),
        ),
        ("datadog", "", json!({"alert_id": 1, "last_updated": 1})),
        (
            "netlify",
            "deploy_locked",
            json!({"site_id": "s", "id": 1, "updated_at": TIME}),
        ),
        (
            "terraform-run-task",
            "",
            json!({"run_id": "r", "run_created_at": TIME}),
        ),
    ] {
        assert_eq!(
            record(provider, &(event_type, body)).version,
            None,
            "{provider}"
        );
    }
}

#[track_caller]
fn assert_ascending(provider: &str, sent: &[Sent]) {
    let position = |sent| {
        let event = event(provider, sent);
        let version = event.record.unwrap().version.unwrap();
        (version, event.object.map(|object| object.rank.unwrap()))
    };
    let positions: Vec<_> = sent.iter().map(position).collect();
    assert!(
        positions.is_sorted_by(|older, newer| older < newer),
        "{provider}: {positions:?}"
    );
}

#[test]
fn a_gitea_pull_request_opens_before_a_review_request_of_the_same_second() {
    let body = json!({"repository": {"id": 7}, "pull_request": {"id": 1, "updated_at": TIME}});
    let sent = ["pull_request.opened", "pull_request.review_requested"]
        .map(|event_type| (event_type, body.clone()));

    assert_ascending("gitea", &sent);
    assert_ascending("forgejo", &sent);
}

#[test]
fn a_gitlab_job_is_created_then_pending_then_running() {
    let job = |status: &str, started_at: Option<&str>| {
        let body = json!({"build_id": 1, "build_status": status, "build_created_at": TIME, "build_started_at": started_at});
        ("build", body)
    };

    assert_ascending(
        "gitlab",
        &[
            job("created", None),
            job("pending", None),
            job("running", Some(LATER)),
        ],
    );
    assert_ascending(
        "gitlab",
        &[job("pending", Some(LATER)), job("running", None)],
    );
}

#[test]
fn a_moralis_block_is_unconfirmed_before_it_is_confirmed() {
    let block = |confirmed: bool| {
        (
            "",
            json!({"streamId": "s", "confirmed": confirmed, "block": {"hash": "0x1", "number": "7"}}),
        )
    };

    assert_ascending("moralis", &[block(false), block(true)]);
}
