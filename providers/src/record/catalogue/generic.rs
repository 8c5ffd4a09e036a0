//! Standards, message brokers and senders that users write themselves. Their users define most of the event types.

use crate::Locate::{self, Before, First, Header, If, Join, Json, Lit};
use crate::locate::Condition::{Differs, Has};
use crate::record::rule::{ALWAYS, BY_KEY, KEY, NOTHING, OBJECT, Records, at, records};

pub(super) const RECORDS: &[(&str, Records)] = &[
    // This provider has no ordering key, so a command has a record only if its source sets one.
    ("api", BY_KEY.awaits_response(ALWAYS)),
    // The ordering key is the topic. The message is a string, which is not parsed.
    ("aws-sns", records(&[NOTHING])),
    ("cloudevents", CLOUDEVENTS),
    ("eventbridge", EVENTBRIDGE),
    ("google-pubsub", GOOGLE_PUBSUB),
    ("google-push", GOOGLE_PUSH),
    ("graph", BY_KEY.life(&["created"], &["deleted"])),
    ("make", AUTOMATION),
    // An event reports one action or some traits of a user, which no later event repeats.
    ("segment", records(&[KEY.version(&[])])),
    ("standard-webhooks", STANDARD_WEBHOOKS),
    ("supabase", SUPABASE),
    ("svix", STANDARD_WEBHOOKS),
    ("token", BY_KEY.awaits_response(ALWAYS)),
    ("zapier", AUTOMATION),
];

/// An action that is `created` for a type such as `user.created`, and otherwise the type itself. A pattern would also
/// match `user.address.created`, which may carry the user's id but does not create the user.
macro_rules! created_or_type {
    ($event_type:expr) => {
        &[
            If(
                &Differs(
                    $event_type,
                    Join(".", &[Before(".", &$event_type), Lit("created")]),
                ),
                &$event_type,
            ),
            If(&Has($event_type), &Lit("created")),
        ]
    };
}

/// Make and Zapier, whose users write the request and can use the response in a later step.
const AUTOMATION: Records = BY_KEY
    .action(created_or_type!(Json("/event")))
    .life(&["created"], &["*.deleted"])
    .awaits_response(ALWAYS);

/// A subject is unique only within its source. A sender may use the response, as Knative does for a reply event.
/// <https://github.com/cloudevents/spec/blob/main/cloudevents/spec.md#subject>
const CLOUDEVENTS: Records = records(&[
    at(Join("|", &[Header("ce-source"), Header("ce-subject")])),
    at(Join("|", &[Json("/source"), Json("/subject")])),
])
.awaits_response(ALWAYS);

const AWS_RESOURCE: Locate = Json("/resources/0");
const AWS_EVENT_TYPE: Locate = Json("/detail-type");
const S3_OBJECT: Locate = Join("/", &[AWS_RESOURCE, Json("/detail/object/key")]);

/// The first resource is usually the record, but it can also be a bucket, a pipeline or the rule of a schedule.
const EVENTBRIDGE: Records = records(&[
    NOTHING.on(&["Scheduled Event"]),
    // `Object Created` is also sent when an object is overwritten, so it does not begin the record's life.
    at(S3_OBJECT).on(&["Object Created", "Object Deleted"]),
    at(S3_OBJECT).part(AWS_EVENT_TYPE),
    // The stages and actions of one execution share event types.
    at(Join("/", &[AWS_RESOURCE, Json("/detail/execution-id")])).version(&[]),
    KEY.part(AWS_EVENT_TYPE),
]);

const STORAGE_OBJECT: Locate = Join(
    "/",
    &[
        Json("/message/attributes/bucketId"),
        Json("/message/attributes/objectId"),
    ],
);

/// Cloud Storage and Cloud Build name their records in attributes. The time of publishing is no version, because the
/// messages of a batch can share it.
const GOOGLE_PUBSUB: Records = records(&[
    KEY.version(&[]),
    at(STORAGE_OBJECT).version(&[]),
    at(Json("/message/attributes/buildId")).version(&[]),
]);

/// The record is the resource that a channel watches. The second rule repeats the object's key for the other states,
/// each of which reports a change of its own.
const GOOGLE_PUSH: Records = records(&[
    OBJECT,
    at(Join(
        "/",
        &[
            Header("x-goog-channel-id"),
            Lit("resource"),
            Header("x-goog-resource-id"),
        ],
    ))
    .version(&[]),
]);

const STANDARD_WEBHOOKS: Records = records(&[
    // An id may be unique only for one type of record, so a user's version is never compared with an order's.
    KEY.part(First(&[Before(".", &Json("/type")), Json("/type")])),
    // The incident of one of hookgate's own alerts. They are recorded in order, so they need no version.
    at(If(&Has(Json("/event_action")), &Json("/dedup_key"))).version(&[]),
])
.action(created_or_type!(Json("/type")))
.life(&["created"], &["*.deleted"]);

/// Unlike the ordering key, this tells `auth.users` from `public.users`.
const SUPABASE_ROW: Locate = Join(
    "/",
    &[
        Json("/schema"),
        Json("/table"),
        First(&[Json("/record/id"), Json("/old_record/id")]),
    ],
);

/// An auth hook is about a user, and asks for a decision or a message that no later hook replaces.
const SUPABASE: Records = records(&[at(SUPABASE_ROW), KEY.version(&[])])
    .life(&["INSERT"], &["DELETE"])
    .awaits_response(&[Json("/metadata/name"), Json("/user/id"), Json("/user_id")]);
