package main

// The counterpart of express.mjs with group commit: a request is acknowledged after its commit, a redelivery makes no
// second job, and the destination gets the bytes that were signed.

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
)

const (
	create = `create table deliveries (id text primary key, received_at timestamptz not null default now(),
		headers json not null, body bytea compression lz4 not null)`
	insert = `insert into deliveries (id, headers, body) select unnest($1::text[]), unnest($2::json[]), unnest($3::bytea[])
		on conflict do nothing returning id`
	read    = `select headers, body from deliveries where id = $1`
	largest = 25 << 20
)

type forward struct {
	ID string `json:"id"`
}

func (forward) Kind() string { return "forward" }

type delivery struct {
	headers http.Header
	body    []byte
	stored  chan error
}

func serve(ctx context.Context, pool *pgxpool.Pool) {
	migrate(ctx, pool)
	must(pool.Exec(ctx, create))
	client := newClient(pool, forwarder(pool))
	check(client.Start(ctx))
	waiting := make(chan delivery, 1000)
	for range 2 {
		go func() {
			for first := range waiting {
				group := gather(first, waiting)
				err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return record(ctx, tx, client, group) })
				for _, one := range group {
					one.stored <- err
				}
			}
		}()
	}
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	fmt.Println(listener.Addr())
	check(http.Serve(listener, receiver(waiting)))
}

func receiver(waiting chan<- delivery) http.HandlerFunc {
	secret := []byte(os.Getenv("BENCH_SECRET"))
	return func(answer http.ResponseWriter, request *http.Request) {
		body := make([]byte, min(max(request.ContentLength, 0), largest))
		_, err := io.ReadFull(request.Body, body)
		mac := hmac.New(sha256.New, secret)
		mac.Write(body)
		signature := hex.AppendEncode([]byte("sha256="), mac.Sum(nil))
		if err != nil || !hmac.Equal(signature, []byte(request.Header.Get("X-Hub-Signature-256"))) {
			answer.WriteHeader(http.StatusUnauthorized)
			return
		}
		one := delivery{maps.Clone(request.Header), body, make(chan error, 1)}
		maps.DeleteFunc(one.headers, func(name string, _ []string) bool { return !strings.HasPrefix(name, "X-") })
		waiting <- one
		if <-one.stored != nil {
			answer.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		answer.WriteHeader(http.StatusAccepted)
	}
}

func gather(first delivery, waiting <-chan delivery) []delivery {
	group := []delivery{first}
	for {
		select {
		case next := <-waiting:
			group = append(group, next)
		default:
			return group
		}
	}
}

func record(ctx context.Context, tx pgx.Tx, client *river.Client[pgx.Tx], group []delivery) error {
	ids, headers, bodies := make([]string, len(group)), make([]http.Header, len(group)), make([][]byte, len(group))
	for n, one := range group {
		ids[n], headers[n], bodies[n] = one.headers.Get("X-Github-Delivery"), one.headers, one.body
	}
	rows, err := tx.Query(ctx, insert, ids, headers, bodies)
	if err != nil {
		return err
	}
	jobs, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (river.InsertManyParams, error) {
		job, err := pgx.RowToStructByPos[forward](row)
		return river.InsertManyParams{Args: job}, err
	})
	if err == nil && len(jobs) > 0 {
		_, err = client.InsertManyFastTx(ctx, tx, jobs)
	}
	return err
}

// forwarder sends as many requests at once as the other systems do. River's further workers wait, like prefetched jobs.
func forwarder(pool *pgxpool.Pool) func(context.Context, *river.Job[forward]) error {
	to, places := os.Getenv("BENCH_TO"), make(chan struct{}, setting("BENCH_PLACES"))
	transport := &http.Transport{MaxIdleConnsPerHost: cap(places), WriteBufferSize: 64 << 10}
	sender := http.Client{Timeout: 30 * time.Second, Transport: transport}
	return func(ctx context.Context, job *river.Job[forward]) error {
		places <- struct{}{}
		defer func() { <-places }()
		var one delivery
		if err := pool.QueryRow(ctx, read, job.Args.ID).Scan(&one.headers, &one.body); err != nil {
			return err
		}
		request := must(http.NewRequestWithContext(ctx, http.MethodPost, to, bytes.NewReader(one.body)))
		request.Header = one.headers
		request.Header.Set("Content-Type", "application/json")
		answer, err := sender.Do(request)
		if err != nil {
			return err
		}
		defer answer.Body.Close()
		if answer.StatusCode/100 != 2 {
			return fmt.Errorf("answered %d", answer.StatusCode)
		}
		_, err = io.Copy(io.Discard, answer.Body)
		return err
	}
}
