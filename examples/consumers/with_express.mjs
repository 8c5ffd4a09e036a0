// Receives hookgate's messages with Express, and processes each once. Its tables are in schema.sql.
//
// Set DATABASE_URL to a Postgres URL. Set WEBHOOK_SECRET to the `secret` of the [[forward]] that posts to
// http://127.0.0.1:PORT/messages.
import { receiver } from '@hookgate/handler';
import { store } from '@hookgate/handler/pg';
import express from 'express';
import pg from 'pg';

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL }).on('error', console.error);
const hooks = receiver({ secret: process.env.WEBHOOK_SECRET, store: store(pool) });

hooks.on('order.paid', (message, cx) => cx.tx((tx) => tx.query('insert into shipment (order_id) values ($1)', [message.order])));

express().post('/messages', hooks.express).listen(Number(process.env.PORT), '127.0.0.1');
