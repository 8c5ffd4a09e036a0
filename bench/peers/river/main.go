// Command river runs the job queue River for the benchmarks. `fill` creates a backlog, `work` drains it with a worker
// that does nothing, and `serve` receives webhooks and forwards them.
package main

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
)

var warnings = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func setting(name string) int {
	return must(strconv.Atoi(os.Getenv(name)))
}

func migrate(ctx context.Context, pool *pgxpool.Pool) {
	migrator := must(rivermigrate.New(riverpgxv5.New(pool), &rivermigrate.Config{Logger: warnings}))
	must(migrator.Migrate(ctx, rivermigrate.DirectionUp, nil))
}

// newClient has the settings of River's own benchmark:
// https://github.com/riverqueue/river/blob/007f941bd0061dac1e8ba0467cc29f191fb78dd4/cmd/river/riverbench/river_bench.go
func newClient[T river.JobArgs](pool *pgxpool.Pool, run func(context.Context, *river.Job[T]) error) *river.Client[pgx.Tx] {
	workers := river.NewWorkers()
	river.AddWorker(workers, river.WorkFunc(run))
	return must(river.NewClient(riverpgxv5.New(pool), &river.Config{
		FetchCooldown:     2 * time.Millisecond,
		FetchPollInterval: 20 * time.Millisecond,
		Queues:            map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: 2000}},
		Workers:           workers,
		Logger:            warnings,
	}))
}

func main() {
	ctx := context.Background()
	ended, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()
	pool := must(pgxpool.New(ctx, fmt.Sprintf("pool_max_conns=%d", setting("BENCH_PLACES")+6)))
	switch os.Args[1] {
	case "fill":
		fill(ctx, pool)
		return
	case "work":
		go work(ctx, pool)
	case "serve":
		go serve(ctx, pool)
	default:
		log.Fatal("usage: river fill|work|serve")
	}
	<-ended.Done()
}
