//! Tests the records of payment providers and shops. The payloads are model-written.

use hookgate_providers::{Event, Record, Stage};
use serde_json::{Value, json};

use crate::objects::events;

pub(super) const WITHOUT_RECORD: &[(&str, &str, &str)] = &[
    (
        "braintree",
        "",
        "the event is XML in base64, which is not parsed",
    ),
    (
        "etsy",
        "order.paid",
        "the sample omits `resource_url`, which names the order in a real event",
    ),
    (
        "wix",
        "",
        "the event is a string in a token, which is not parsed",
    ),
];

const TIME: &str = "2026-01-01T00:00:01Z";

/// An event's type, and the fields that have its record's id. `POINTER=VALUE` gives a field a fixed value.
type Outline = (&'static str, &'static str);

/// Each entry has the events of one record.
#[rustfmt::skip]
const RECORDS: &[(&str, &[Outline])] = &[
    ("adyen", &[("AUTHORISATION", "/pspReference"), ("CAPTURE", "/originalReference /pspReference=C"), ("REFUND", "/originalReference /pspReference=R")]),
    ("app-store", &[("DID_RENEW", "/data/transactionInfo/originalTransactionId /data/environment=Production"), ("REFUND", "/data/transactionInfo/originalTransactionId /data/environment=Production")]),
    ("bigcommerce", &[("store/order/created", "/data/id /data/type=order"), ("store/order/transaction/created", "/data/order_id"), ("store/shipment/created", "/data/orderId /data/type=shipment /data/id=9")]),
    ("bigcommerce", &[("store/customer/created", "/data/id /data/type=customer"), ("store/customer/address/created", "/data/address/customer_id /data/type=customer /data/id=9")]),
    ("chargebee", &[("payment_succeeded", "/content/transaction/id /content/customer/id=c"), ("payment_refunded", "/content/transaction/refunded_txn_id /content/transaction/id=r")]),
    ("checkout-com", &[("payment_captured", "/data/id"), ("dispute_received", "/data/payment_id /data/id=dsp_1")]),
    ("etsy", &[("order.paid", "/resource_url /shop_id=s"), ("order.delivered", "/resource_url /shop_id=s")]),
    ("lithic", &[("card.created", "/card_token"), ("card.shipped", "/card_token")]),
    ("lithic", &[("card_authorization.approval_request", "/token"), ("card_transaction.updated", "/token")]),
    ("ordergroove", &[("subscription.create", "/data/object/public_id"), ("subscription.change_quantity", "/data/object/public_id")]),
    ("paddle", &[("transaction.created", "/data/id"), ("adjustment.created", "/data/transaction_id /data/id=adj")]),
    ("paypal", &[("PAYMENT.SALE.COMPLETED", "/resource/id /resource_type=sale"), ("PAYMENT.SALE.REFUNDED", "/resource/sale_id /resource/id=r /resource_type=refund")]),
    ("paystack", &[("charge.success", "/data/reference"), ("refund.processed", "/data/transaction_reference"), ("charge.dispute.create", "/data/transaction/reference /data/id=9")]),
    ("polar", &[("order.created", "/data/id"), ("refund.created", "/data/order_id /data/id=r")]),
    ("polar", &[("customer.created", "/data/id"), ("customer.state_changed", "/data/id")]),
    ("razorpay", &[("payment.captured", "/payload/payment/entity/id"), ("refund.created", "/payload/refund/entity/payment_id /payload/refund/entity/id=r"), ("qr_code.credited", "/payload/payment/entity/id /payload/qr_code/entity/id=q")]),
    ("razorpay", &[("payment_link.partially_paid", "/payload/payment_link/entity/id /payload/payment/entity/id=p"), ("payment_link.expired", "/payload/payment_link/entity/id")]),
    ("shopify", &[("orders/create", "/id"), ("orders/edited", "/order_edit/order_id"), ("refunds/create", "/order_id /id=9"), ("fulfillments/create", "/order_id /id=9")]),
    ("shopify", &[("customers/create", "/id"), ("customers_email_marketing_consent/update", "/customer_id"), ("customers/redact", "/customer/id")]),
    ("shopify", &[("fulfillment_orders/placed_on_hold", "/fulfillment_order/id"), ("fulfillment_orders/moved", "/original_fulfillment_order/id")]),
    ("square", &[("payment.created", "/data/id /data/type=payment"), ("refund.created", "/data/object/refund/payment_id /data/type=refund /data/id=r")]),
    ("stripe", &[("charge.succeeded", "/data/object/id /data/object/object=charge"), ("refund.created", "/data/object/charge /data/object/object=refund /data/object/id=re")]),
    ("stripe", &[("charge.succeeded", "/data/object/id /data/object/object=charge /account=a"), ("charge.dispute.created", "/data/object/charge /data/object/object=dispute /data/object/id=du /account=a")]),
    ("tiktok-shop", &[("1", "/data/order_id /shop_id=s"), ("12", "/data/order_id /data/return_id=r /shop_id=s")]),
    ("tiktok-shop", &[("5", "/data/product_id /shop_id=s"), ("15", "/data/product_id /shop_id=s")]),
];

fn event(provider: &str, (event_type, fields): Outline, id: &str) -> Event {
    let mut body = json!({"merchant_id": "M", "producer": "stores/s", "created_at": TIME});
    for name in [
        "event",
        "event_type",
        "eventCode",
        "notificationType",
        "scope",
        "type",
    ] {
        body[name] = event_type.into();
    }
    for field in fields.split_whitespace() {
        let (pointer, value) = field.split_once('=').unwrap_or((field, id));
        let names = pointer.split('/').skip(1);
        *names.fold(&mut body, |parent, name| &mut parent[name]) = value.into();
    }
    if provider == "adyen" && body.get("pspReference").is_some() {
        body = json!({"notificationItems": [{"NotificationRequestItem": body}]});
    }

    let headers = [
        ("x-shopify-topic", event_type),
        ("x-shopify-shop-domain", "shop"),
    ];
    events(provider, &headers, &body).remove(0)
}

fn record(provider: &str, outline: Outline, id: &str) -> Record {
    let record = event(provider, outline, id).record;
    record.unwrap_or_else(|| panic!("{provider} {outline:?} has no record"))
}

#[test]
fn the_events_of_a_record_share_a_name_that_other_records_do_not_have() {
    for (provider, outlines) in RECORDS {
        let name = record(provider, outlines[0], "1").name;
        for &outline in *outlines {
            assert_eq!(
                record(provider, outline, "1").name,
                name,
                "{provider} {outline:?}"
            );
            assert_ne!(
                record(provider, outline, "2").name,
                name,
                "{provider} {outline:?}"
            );
        }
    }
}

#[test]
fn the_creation_of_a_part_is_not_the_creation_of_its_record() {
    for (provider, outlines) in RECORDS {
        for &outline in &outlines[1..] {
            assert_eq!(
                record(provider, outline, "1").stage,
                None,
                "{provider} {outline:?}"
            );
        }
    }
}

#[test]
fn a_records_own_creation_is_recognised() {
    #[rustfmt::skip]
    let creations = [
        ("adyen", ("balancePlatform.accountHolder.created", "/data/accountHolder/id")),
        ("adyen", ("balancePlatform.transfer.created", "/data/id")),
        ("bigcommerce", ("store/order/created", "/data/id /data/type=order")),
        ("increase", ("", "/associated_object_id /category=account.created")),
        ("lemonsqueezy", ("", "/data/id /data/type=orders /meta/event_name=order_created")),
        ("lithic", ("card.created", "/card_token")),
        ("modern-treasury", ("created", "/data/id")),
        ("paypal", ("BILLING.SUBSCRIPTION.CREATED", "/resource/id")),
        ("paystack", ("subscription.create", "/data/subscription_code")),
        ("polar", ("order.created", "/data/id")),
        ("qonto", ("v1/transactions", "/data/id /data/event=created")),
        ("recurly", ("created", "/id /object_type=subscription")),
        ("square", ("invoice.created", "/data/id /data/type=invoice")),
        ("squarespace", ("", "/data/orderId /topic=order.create")),
    ];
    for (provider, outline) in creations {
        assert_eq!(
            record(provider, outline, "1").stage,
            Some(Stage::Created),
            "{provider} {outline:?}"
        );
    }
}

#[test]
fn the_main_objects_are_their_own_records() {
    for (provider, outline) in [
        (
            "chargebee",
            ("subscription_changed", "/content/subscription/id"),
        ),
        ("paddle", ("subscription.updated", "/data/id")),
        ("shopify", ("orders/updated", "/id")),
        ("stripe", ("invoice.paid", "/data/object/id")),
    ] {
        let key = event(provider, outline, "1").object.unwrap().key();
        let record = record(provider, outline, "1");
        assert_eq!((record.name, record.part), (key, None), "{provider}");
    }
}

#[test]
fn two_refunds_of_one_payment_are_different_parts() {
    let part = |fields| record("razorpay", ("refund.processed", fields), "1").part;
    assert_ne!(
        part("/payload/payment/entity/id /payload/refund/entity/id=a"),
        part("/payload/payment/entity/id /payload/refund/entity/id=b")
    );
}

#[test]
fn only_requests_for_a_decision_await_a_response() {
    for (provider, request, notification) in [
        (
            "adyen",
            "balancePlatform.authorisation.relayed",
            "balancePlatform.transfer.created",
        ),
        (
            "lithic",
            "card_authorization.approval_request",
            "card_transaction.updated",
        ),
        (
            "stripe",
            "issuing_authorization.request",
            "issuing_authorization.created",
        ),
    ] {
        assert!(
            event(provider, (request, ""), "1").awaits_response,
            "{provider}"
        );
        assert!(
            !event(provider, (notification, ""), "1").awaits_response,
            "{provider}"
        );
    }
}

#[test]
fn a_published_square_invoice_is_newer_than_its_creation_in_the_same_second() {
    let position = |event_type: &str, invoice: Value| {
        let data = json!({"type": "invoice", "id": "inv:1", "object": {"invoice": invoice}});
        let body =
            json!({"merchant_id": "M", "type": event_type, "created_at": TIME, "data": data});
        let object = events("square", &[], &body).remove(0).object.unwrap();
        (object.version.unwrap(), object.rank.unwrap())
    };
    let created = position("invoice.created", json!({"version": 0}));
    let published = position("invoice.published", json!({"version": 1}));

    assert!(created < published);
    // Stored versions are times in microseconds, and new ones must be comparable with them.
    assert_eq!(published.0, 1_767_225_601_000_000);
}
