package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
)

// nothing has its payload as a string, because hookgate's handler does not parse it either.
type nothing struct {
	Body string `json:"body"`
}

func (nothing) Kind() string { return "nothing" }

func fill(ctx context.Context, pool *pgxpool.Pool) {
	migrate(ctx, pool)
	var documents []json.RawMessage
	check(json.Unmarshal(must(os.ReadFile(os.Getenv("BENCH_DOCUMENTS"))), &documents))
	jobs := make([]river.InsertManyParams, setting("BENCH_JOBS"))
	for n := range jobs {
		jobs[n].Args = nothing{string(documents[n%len(documents)])}
	}
	client := newClient(pool, func(context.Context, *river.Job[nothing]) error { return nil })
	for some := range slices.Chunk(jobs, 5000) {
		must(client.InsertManyFast(ctx, some))
	}
}

// work prints its progress in the format of src/tally.rs.
func work(ctx context.Context, pool *pgxpool.Pool) {
	var ran, first atomic.Int64
	jobs := int64(setting("BENCH_JOBS"))
	client := newClient(pool, func(context.Context, *river.Job[nothing]) error {
		first.CompareAndSwap(0, time.Now().UnixMicro())
		if ran.Add(1) == jobs {
			fmt.Println("all", first.Load(), time.Now().UnixMicro())
		}
		return nil
	})
	fmt.Println("ready")
	check(client.Start(ctx))
	var told int64
	for range time.Tick(200 * time.Millisecond) {
		if now := ran.Load(); now != told {
			told = now
			fmt.Println("ran", now, first.Load())
		}
	}
}
