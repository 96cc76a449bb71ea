package main

import (
	"context"
	"time"
)

// scenario is an event that disturbs a fleet in its steady state.
type scenario struct {
	name, summary string
	event         func(*run, context.Context) error
}

const slowDatabase = "slow-database"

var scenarios = []scenario{
	{"steady", "nothing happens", func(*run, context.Context) error { return nil }},
	{"restart", "the plane is killed and started again", func(r *run, ctx context.Context) error { return r.interrupt(ctx, 0) }},
	{"outage", "the plane is down for ten minutes (-outage)", func(r *run, ctx context.Context) error { return r.interrupt(ctx, r.outage) }},
	{"reboot", "all machines lose power, and start within a tenth of an interval", (*run).reboot},
	{"rotation", "a person asks all machines to rotate their credentials", (*run).rotateAll},
	{slowDatabase, "PostgreSQL answers late for three intervals (-delay)", (*run).slowDown},
	{"logins", "many people log in at once (-logins)", (*run).herd},
}

func (r *run) interrupt(ctx context.Context, d time.Duration) error {
	r.site.kill()
	if err := sleep(ctx, d); err != nil {
		return err
	}
	return r.site.start(ctx)
}

func (r *run) reboot(ctx context.Context) error {
	r.swarm.Stop()
	r.swarm.Boot(r.interval / 10)
	return sleep(ctx, r.interval/10)
}

func (r *run) rotateAll(ctx context.Context) error { return r.rotate(ctx, r.machines, "") }

func (r *run) slowDown(ctx context.Context) error {
	r.site.proxy.Delay(r.delay)
	defer r.site.proxy.Heal()
	return sleep(ctx, 3*r.interval)
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err()
}
