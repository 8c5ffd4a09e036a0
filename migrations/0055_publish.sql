-- Why: an application publishes a message in a transaction of its own, with `hookgate.publish`.
-- Locks taken: `outbox` exclusively, for a moment. No row is rewritten.
-- Safe with the previous release: yes. Its relay records these messages like those of handlers.

set local lock_timeout = '2s';

-- The payload's size before compression. Only `hookgate.publish` sets it, and the trigger below relies on that.
alter table hookgate.outbox add column bytes integer;

-- Adds a message to the outbox, and returns its id. It refuses whatever the relay could not record.
--
-- Drivers send JSON as `json`, `jsonb`, `text`, `varchar` or without a type, and only `anycompatible` takes them all:
-- https://www.postgresql.org/docs/current/extend-type-system.html#EXTEND-TYPES-POLYMORPHIC
--
-- It sends no NOTIFY, which would make the application's transactions commit one at a time.
create function hookgate.publish(topic text, payload anycompatible, key text default null, id text default null)
returns uuid
language plpgsql
-- https://www.postgresql.org/docs/current/sql-createfunction.html#SQL-CREATEFUNCTION-SECURITY
security definer
set search_path = pg_catalog, pg_temp
as $$
declare
    written text;
    size integer;
    body json;
    hash bytea;
    message uuid;
    fault text;
begin
    -- The rule of `src/handler/publish/draft.rs`: none of Unicode's control or white space characters. `convert_to` also
    -- refuses invalid UTF-8, which a database in SQL_ASCII would store, and the relay could not read.
    if topic is null or octet_length(convert_to(topic, 'UTF8')) not between 1 and 200
       or topic ~ E'[\\u0001-\\u0020\\u007f-\\u00a0\\u1680\\u2000-\\u200a\\u2028\\u2029\\u202f\\u205f\\u3000]' then
        fault := format('%L is not a topic: use 1 to 200 bytes without spaces, such as order.paid', left(topic, 200));
    elsif starts_with(topic, 'compensate.') then
        fault := 'topics that begin with compensate. undo the steps of handlers: choose another';
    elsif octet_length(convert_to(key, 'UTF8')) > 512 then
        fault := 'the key has more than 512 bytes: pass a shorter one, or a hash of it';
    elsif id = '' then
        fault := 'the id is empty: pass one that names this message, or null';
    elsif pg_typeof(payload) not in ('json'::regtype, 'jsonb'::regtype, 'text'::regtype, 'varchar'::regtype) then
        fault := format('the payload has the type %s: pass json, jsonb or JSON text, or use to_jsonb()', pg_typeof(payload));
    elsif payload is null then
        fault := 'the payload is null: pass JSON, such as {}';
    else
        -- Not a cast: that of a caller's own type would run the caller's code with the owner's rights.
        written := concat(payload);
        size := octet_length(convert_to(written, 'UTF8'));
        if size > 1048576 then
            fault := format('the payload has %s bytes, and may have 1048576: publish a reference to the data', size);
        else
            begin
                body := written::json;
            exception when data_exception or statement_too_complex then
                fault := 'the payload is not JSON, or is nested too deeply: serialize it with a JSON library';
            end;
        end if;
    end if;
    if fault is not null then
        raise invalid_parameter_value using message = 'hookgate.publish: ' || fault;
    end if;

    if id is null then
        message := gen_random_uuid();
    else
        -- Never change this: receipts and downstream keys follow from it. A topic has no space, so the parts can't be
        -- mistaken for each other. The result is a UUID of version 8: https://www.rfc-editor.org/rfc/rfc9562#section-5.8
        hash := substr(sha256(convert_to('hookgate published message 1 ' || topic || ' ' || id, 'UTF8')), 1, 16);
        hash := set_byte(set_byte(hash, 6, (get_byte(hash, 6) & 15) | 128), 8, (get_byte(hash, 8) & 63) | 128);
        message := encode(hash, 'hex')::uuid;
    end if;
    -- If a message with this id has left the outbox already, the relay finds its receipt and drops this one.
    insert into hookgate.outbox (id, aggregatetype, aggregateid, type, payload, operation, bytes)
    values (message, split_part(topic, '.', 1), key, topic, body, message::text, size)
        on conflict do nothing;
    return message;
end
$$;

revoke all on function hookgate.publish from public;

-- The relay reads the outbox in the order of `at`. Setting it while the transaction commits, and still holds its locks,
-- gives messages the order of the commits. A lock for each key would do that too, but would make applications wait and
-- deadlock. If the trigger does not fire, the message is still sent, in the order of the calls.
-- https://www.postgresql.org/docs/current/sql-createtrigger.html
create function hookgate.stamp_commit() returns trigger
language plpgsql
security definer
set search_path = pg_catalog, pg_temp
-- A scan of the table or of an index would make serializable transactions that publish conflict with each other:
-- https://www.postgresql.org/docs/current/transaction-iso.html#XACT-SERIALIZABLE
set enable_seqscan = off
set enable_tidscan = on
as $$
begin
    update hookgate.outbox set at = clock_timestamp() where ctid = new.ctid;
    return null;
end
$$;

revoke all on function hookgate.stamp_commit from public;

create constraint trigger stamp_commit after insert on hookgate.outbox deferrable initially deferred
    for each row when (new.bytes is not null) execute function hookgate.stamp_commit();
