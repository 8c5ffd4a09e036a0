//! Decrypts the stored error of a job or an attempt, so that the API can show it.

use hookgate_base::sealing::DataKeys;
use hookgate_net::http::response::without_markup;
use hookgate_store::sql::requests::data_keys;
use sqlx::PgConnection;
use uuid::Uuid;

/// Decrypts the error in place, and reduces a web page in it to its text.
pub(crate) async fn open_error(
    conn: &mut PgConnection,
    keys: &DataKeys,
    delivery: Uuid,
    error: &mut Option<String>,
) {
    data_keys::open_text(conn, keys, delivery, error).await;
    if let Some(plain) = error.as_deref().and_then(without_markup) {
        *error = Some(plain);
    }
}
