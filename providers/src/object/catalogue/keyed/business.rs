//! Scheduling, sales, recruiting, work management, contracts and health.

use super::Table;
use crate::Locate::{First, Form, IfPresent, Join, Json, Lit};
use crate::object::rule::{Rule, object, typed};

const ATTIO_RECORD: Rule = object("record", "/id/record_id").account(&[Json("/id/object_id")]);
const ATTIO_ENTRY: Rule = object("list-entry", "/id/entry_id").account(&[Json("/id/list_id")]);

const fn highlevel(kind: &'static str) -> Rule {
    object(kind, "/id")
        .account(&[Json("/locationId")])
        .life(&["*Create"], &["*Delete"])
}

pub(super) const RULES: Table = &[
    // <https://developers.acuityscheduling.com/docs/webhooks>
    (
        "acuity",
        &[Rule::new(Lit("appointment"), Form("id"))
            .on(&[
                "scheduled",
                "rescheduled",
                "canceled",
                "changed",
                "appointment.*",
            ])
            .life(&["scheduled", "appointment.scheduled"], &[])],
    ),
    // A third party's copy of the schema:
    // <https://github.com/api-evangelist/ashby/blob/main/openapi/ashby-webhook-payloads-api-openapi.yml>
    (
        "ashby",
        &[object("application", "/data/application/id")
            .on(&[
                "applicationSubmit",
                "applicationUpdate",
                "candidateHire",
                "candidateStageChange",
            ])
            .state("/data/application")
            .life(&["applicationSubmit"], &[])],
    ),
    // An update names one attribute.
    // <https://docs.attio.com/rest-api/webhook-reference/record-events/recordupdated>
    // <https://docs.attio.com/rest-api/webhook-reference/list-entry-events/list-entryupdated>
    (
        "attio",
        &[
            ATTIO_RECORD
                .on(&["record.created", "record.deleted"])
                .life(&["*.created"], &["*.deleted"]),
            ATTIO_RECORD
                .on(&["record.updated"])
                .id(Join(
                    ":",
                    &[Json("/id/record_id"), Json("/id/attribute_id")],
                ))
                .child(),
            ATTIO_ENTRY
                .on(&["list-entry.created", "list-entry.deleted"])
                .life(&["*.created"], &["*.deleted"]),
            ATTIO_ENTRY
                .on(&["list-entry.updated"])
                .id(Join(":", &[Json("/id/entry_id"), Json("/id/attribute_id")]))
                .child(),
        ],
    ),
    // The seats of a booking share its id. Only `BOOKING_RESCHEDULED` names the booking that was replaced.
    // <https://github.com/calcom/cal.com/blob/00b4c4eefbbc/packages/features/bookings/lib/handleSeats/cancel/cancelAttendeeSeat.ts>
    (
        "calcom",
        &[object("booking", "/payload/uid")
            .on(&[
                "BOOKING_REQUESTED",
                "BOOKING_CREATED",
                "BOOKING_REJECTED",
                "BOOKING_CANCELLED",
            ])
            .unless(&[
                Json("/payload/seatsPerTimeSlot"),
                Json("/payload/attendeeSeatId"),
            ])],
    ),
    // <https://developer.calendly.com/see-how-webhook-payloads-change-when-invitees-reschedule-events>
    (
        "calendly",
        &[object("invitee", "/payload/uri")
            .on(&["invitee.created", "invitee.canceled"])
            .life(&["invitee.created"], &[])],
    ),
    // <https://developer.clickup.com/docs/webhooktaskpayloads>
    (
        "clickup",
        &[object("task_status", "/task_id")
            .on(&["taskStatusUpdated"])
            .child()],
    ),
    // An event does not name its model, but each webhook has only one.
    // <https://docs.developers.clio.com/guides/clio-manage/webhooks/>
    (
        "clio",
        &[object("record", "/data/id")
            .on(&["created", "updated", "deleted"])
            .account(&[Json("/meta/webhook_id")])
            .life(&["created"], &["deleted"])],
    ),
    // <https://developer.close.com/resources/event-log>
    (
        "close",
        &[typed(Json("/event/object_type"), "/event/object_id")
            .on(&["*.created", "*.updated", "*.deleted"])
            .life(&["*.created"], &["*.deleted"])],
    ),
    // A retry may have a new time, so the status is the version.
    // <https://developers.docusign.com/platform/webhooks/connect/json-sim-event-model>
    (
        "docusign",
        &[object("envelope", "/data/envelopeId")
            .on(&[
                "envelope-sent",
                "envelope-delivered",
                "envelope-completed",
                "envelope-declined",
                "envelope-voided",
            ])
            .statuses(
                Json("/event"),
                &[
                    &["envelope-sent", "envelope-delivered"],
                    &["envelope-completed", "envelope-declined", "envelope-voided"],
                ],
            )
            .versioned_by_rank()],
    ),
    // Third parties' captures, and a third party's list of fields: <https://pionect.nl/using-webhooks-from-exact/>
    (
        "exact-online",
        &[typed(Json("/Content/Topic"), "/Content/Key")
            .account(&[Json("/Content/Division")])
            .life(&[], &["*.Delete"])],
    ),
    // The ordering key is shared by a card's copies on several boards. A third party's types:
    // <https://github.com/bscotch/favro-sdk/blob/HEAD/src/types/FavroApi.ts>
    (
        "favro",
        &[object("card", "/card/cardId")
            .on(&["created", "updated", "moved", "deleted"])
            .unless(&[IfPresent("/comment", "comment")])
            .life(&["created"], &["deleted"])
            .child()],
    ),
    // The fields are from third parties' copies of the example on this page:
    // <https://dev.fitbit.com/build/reference/web-api/developer-guide/using-subscriptions/>
    (
        "fitbit",
        &[typed(Json("/collectionType"), "/date")
            .on(&["activities", "body", "foods", "sleep"])
            .account(&[Json("/ownerId")])
            .child()],
    ),
    // <https://github.com/GoHighLevel/highlevel-api-docs/tree/HEAD/docs/webhook%20events>
    (
        "gohighlevel",
        &[
            highlevel("contact")
                .on(&["Contact*"])
                .id(First(&[Json("/id"), Json("/contactId")])),
            highlevel("opportunity").on(&["Opportunity*"]).child(),
            highlevel("note").on(&["Note*"]).child(),
            highlevel("task").on(&["Task*"]).child(),
        ],
    ),
    // <https://github.com/grnhse/greenhouse-api-docs/tree/HEAD/source/includes/webhooks>
    (
        "greenhouse",
        &[
            object("application", "/payload/application/id")
                .on(&[
                    "new_candidate_application",
                    "new_prospect_application",
                    "application_updated",
                    "candidate_stage_change",
                    "hire_candidate",
                    "unhire_candidate",
                    "reject_candidate",
                    "unreject_candidate",
                    "delete_application",
                ])
                .life(&["new_*"], &["delete_application"]),
            object("candidate", "/payload/candidate/id").on(&["update_candidate"]),
            object("candidate", "/payload/person/id")
                .on(&["delete_candidate"])
                .life(&[], &["delete_candidate"]),
            object("job", "/payload/job/id")
                .on(&["job_created", "job_updated", "job_deleted"])
                .life(&["job_created"], &["job_deleted"]),
            object("offer", "/payload/id").on(&[
                "offer_created",
                "offer_approved",
                "offer_updated",
            ]),
            object("offer", "/payload/offer/id")
                .on(&["offer_deleted"])
                .life(&[], &["offer_deleted"]),
        ],
    ),
    // A third party's captures: <https://github.com/hookdeck/webhook-samples/tree/HEAD/providers/monday>
    (
        "monday",
        &[Rule::new(
            Lit("column_value"),
            Join(":", &[Json("/event/pulseId"), Json("/event/columnId")]),
        )
        .on(&["update_column_value"])
        .child()],
    ),
    // A third party's guide:
    // <https://github.com/hookdeck/webhook-skills/blob/HEAD/skills/oura-webhooks/references/overview.md>
    (
        "oura",
        &[typed(Json("/data_type"), "/object_id")
            .account(&[Json("/user_id")])
            .life(&["*.create"], &["*.delete"])],
    ),
    // <https://github.com/PandaDoc/pandadoc-openapi-specification/blob/HEAD/openapi.yaml>
    (
        "pandadoc",
        &[
            object("document", "/data/id")
                .on(&[
                    "document_state_changed",
                    "document_updated",
                    "document_deleted",
                ])
                .life(&[], &["*_deleted"]),
            object("template", "/data/id")
                .on(&["template_created", "template_updated", "template_deleted"])
                .life(&["*_created"], &["*_deleted"]),
        ],
    ),
    // <https://pipedrive.readme.io/docs/list-of-webhooks-v2>
    (
        "pipedrive",
        &[
            typed(Json("/meta/entity"), "/meta/entity_id")
                .on(&["create.*", "change.*", "delete.*"])
                .account(&[Json("/meta/company_id")])
                .life(&["create.*"], &["delete.*"]),
            // Version 1.
            typed(Json("/meta/object"), "/meta/id")
                .on(&["added.*", "updated.*", "deleted.*"])
                .account(&[Json("/meta/company_id")])
                .version(&[Json("/meta/timestamp_micro")])
                .life(&["added.*"], &["deleted.*"]),
        ],
    ),
    // `event.changed` has the details of one change. The id is from the sample, and the event types from a third party:
    // <https://github.com/hookdeck/webhook-skills/blob/HEAD/skills/savvycal-webhooks/references/overview.md>
    (
        "savvycal",
        &[object("event", "/payload/id").on(&[
            "event.created",
            "event.requested",
            "event.approved",
            "event.declined",
            "event.rescheduled",
            "event.canceled",
        ])],
    ),
    // An update has only the fields that changed. <https://developers.strava.com/docs/webhooks>
    (
        "strava",
        &[object("activity", "/object_id")
            .on(&["activity.create", "activity.delete"])
            .life(&["*.create"], &["*.delete"])
            .child()],
    ),
    // An event has only ids, so an update does not repeat that the response was completed or disqualified.
    // A third party's schema: <https://github.com/api-evangelist/surveymonkey/blob/main/asyncapi/surveymonkey-asyncapi.yml>
    (
        "surveymonkey",
        &[object("response", "/object_id")
            .on(&["response_created", "response_updated", "response_deleted"])
            .life(&["response_created"], &["response_deleted"])],
    ),
    // A third party's capture and a third party's guide. Neither says whether a partial response has the final token.
    // <https://actionsflow.github.io/docs/triggers/typeform>
    // <https://hookdeck.com/webhooks/platforms/guide-to-typeform-webhooks-features-and-best-practices>
    (
        "typeform",
        &[object("response", "/form_response/token")
            .on(&["form_response_partial", "form_response"])
            .account(&[Json("/form_response/form_id")])
            .life(&["form_response_partial"], &[])],
    ),
];
