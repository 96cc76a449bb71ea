package main

import (
	"context"
	"time"

	"fleet.example/fleet/contrib/test/lab"
)

// connect compares commands that first have to open a connection to the host, with and without a round
// trip of 100 ms.
func connect(ctx context.Context, b *bench) error {
	return connectAt(ctx, b, 100*time.Millisecond, 41, 15)
}

// trips counts the round trips of a new connection, also on a busy computer: each one takes a second.
func trips(ctx context.Context, b *bench) error { return connectAt(ctx, b, time.Second, 5, 1) }

func connectAt(ctx context.Context, b *bench, roundTrip time.Duration, nearRounds, farRounds int) (err error) {
	h, err := b.farHost(ctx, lab.HostSpec{})
	if err != nil {
		return err
	}

	file, err := b.boxConfig(h, "")
	if err != nil {
		return err
	}

	if err := b.plane(ctx); err != nil {
		return err
	}
	if err := b.do("fleet", "install", "box", "-F", file, "--name", "box", "--trust", "known_hosts"); err != nil {
		return err
	}

	if err := turns(nearRounds,
		b.line("ssh true, new connection", "ssh", "-F", file, "box", "true"),
		b.line("fleet --no-mux exec true, new connection", "fleet", "--no-mux", "exec", "box", "--", "true")); err != nil {
		return err
	}

	if err := b.setDistance(lab.Distance{RoundTrip: roundTrip}); err != nil {
		return err
	}

	return turns(farRounds,
		b.line("ssh true, new connection, round trip of "+roundTrip.String(), "ssh", "-F", file, "box", "true"),
		b.line("fleet --no-mux exec true, new connection, round trip of "+roundTrip.String(), "fleet", "--no-mux", "exec", "box", "--", "true"))
}
