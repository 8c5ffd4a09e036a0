//! Finds the data key that decrypts an archived request or error message.
//!
//! An object names its keys by number. In a database that has adopted the object, they may have other numbers.

use hookgate_base::sealing::{Cipher, DataKeys, SealedRequest, UnsealError, missing_key};
use hookgate_store::sql::requests::data_keys;
use sqlx::PgConnection;

use hookgate_archive::Record;

/// Returns this database's number and the cipher of the key that passes the test `opens`. The key with the number
/// `named` is tried first. Returns `None` if the key is gone, and an error if this gateway lacks its sealing key.
pub(super) async fn find(
    conn: &mut PgConnection,
    keys: &DataKeys,
    named: i32,
    opens: impl Fn(&Cipher) -> bool,
) -> sqlx::Result<Option<(i32, Cipher)>> {
    let locked_out = match data_keys::cipher(conn, keys, named).await {
        Ok(cipher) if opens(&cipher) => return Ok(Some((named, cipher))),
        Err(error) if missing_key(&error).is_some() => Some(error),
        Err(sqlx::Error::Decode(why)) if why.is::<UnsealError>() => None,
        Err(error) => return Err(error),
        Ok(_) => None,
    };

    let all = data_keys::list(conn, None).await?;
    let mut ciphers = all
        .iter()
        .filter_map(|row| Some((row.number, keys.learn(row).ok()?)));
    match ciphers.find(|(_, cipher)| opens(cipher)) {
        None => locked_out.map_or(Ok(None), Err),
        found => Ok(found),
    }
}

/// [`find`] for the key of a record's sealed request.
pub(crate) async fn request_cipher(
    conn: &mut PgConnection,
    keys: &DataKeys,
    record: &Record,
) -> sqlx::Result<Option<(i32, Cipher)>> {
    let Some(sealed) = &record.sealed else {
        return Ok(None);
    };
    let request = SealedRequest {
        data_key: sealed.data_key,
        head: sealed.head.0.clone(),
        body: sealed.body.0.clone(),
    };
    find(conn, keys, sealed.data_key, |cipher| {
        cipher.open_request(record.id, &request).is_ok()
    })
    .await
}
