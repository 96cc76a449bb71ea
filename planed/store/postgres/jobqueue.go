package postgres

import (
	"context"
	"fmt"
	"sync"
	"time"

	"fleet.example/fleet/planed/store"
)

// A jobQueue hands jobs to a single worker in batches. A round trip and a commit cost far more than
// writing a row, so the jobs in a batch share them.
type jobQueue[T any] struct {
	queueOptions
	jobs       chan *job[T]
	workerDone chan struct{}
}

type queueOptions struct {
	maxQueued, maxGroup int // maximum number of jobs in the queue and in one group
	// gatherDelay is how long the worker collects jobs for a group. The worker skips the delay if the group is full or if
	// jobs are arriving one at a time.
	gatherDelay time.Duration
	alwaysDelay bool // never skip the delay, so that it acts as a rate limit
}

type job[T any] struct {
	payload  T
	err      error // set by the worker
	ctx      context.Context
	queuedAt time.Time
	done     chan struct{}
}

// startJobQueue starts a worker that calls run for each group. If that call fails, every job in the group gets its
// error.
func startJobQueue[T any](ctx context.Context, owner *sync.WaitGroup, p queueOptions, run func(context.Context, []*job[T]) error) *jobQueue[T] {
	l := &jobQueue[T]{queueOptions: p, jobs: make(chan *job[T], p.maxQueued), workerDone: make(chan struct{})}
	owner.Go(func() {
		defer close(l.workerDone)
		var next time.Time
		for ctx.Err() == nil {
			group := l.gatherGroup(ctx, next)
			if len(group) == 0 {
				continue
			}

			start := time.Now()
			err := run(ctx, group)
			if next = start; len(group) > 1 || len(l.jobs) > 0 || l.alwaysDelay {
				next = start.Add(l.gatherDelay)
			}

			for _, j := range group {
				if err != nil {
					j.err = err
				}
				close(j.done)
			}
		}
	})

	return l
}

// gatherGroup waits for a job, and collects more until the given time. It refuses jobs that have waited too long.
func (q *jobQueue[T]) gatherGroup(ctx context.Context, until time.Time) (group []*job[T]) {
	// Sleeping in steps is cheaper than waking up for each job.
	wantsMore := func() bool { return q.alwaysDelay || len(q.jobs) < q.maxGroup }
	for time.Until(until) > 0 && wantsMore() {
		time.Sleep(min(time.Until(until), q.gatherDelay/4))
	}

	canTakeQueued := func() bool { return len(group) < q.maxGroup && len(q.jobs) > 0 }
	for len(group) == 0 || canTakeQueued() {
		select {
		case <-ctx.Done():
			return group
		case j := <-q.jobs:
			if time.Since(j.queuedAt) < roundTripTimeout && j.ctx.Err() == nil {
				group = append(group, j)
			} else {
				j.err = store.ErrBusy
				close(j.done)
			}
		}
	}

	return group
}

// submitAndWait queues a job and waits for its result. Cancelling ctx ends the wait, but does not stop a job that has
// already started.
func (q *jobQueue[T]) submitAndWait(ctx context.Context, work T) error {
	j := &job[T]{payload: work, ctx: ctx, queuedAt: time.Now(), done: make(chan struct{})}
	select {
	case q.jobs <- j:
	default:
		return store.ErrBusy
	}

	select {
	case <-j.done:
		return j.err
	case <-q.workerDone:
		return store.ErrClosed
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", store.ErrBusy, ctx.Err())
	}
}
