package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/lab/wan"
)

// connect compares commands that first have to open a connection to the host, with and without a round
// trip of 100 ms.
func connect(ctx context.Context, b *bench) error {
	return connectAt(ctx, b, 100*time.Millisecond, 41, 15)
}

// trips counts the round trips of a new connection, also on a busy computer: each one takes a second.
func trips(ctx context.Context, b *bench) error { return connectAt(ctx, b, time.Second, 5, 1) }

func connectAt(ctx context.Context, b *bench, roundTrip time.Duration, nearRounds, farRounds int) (err error) {
	h, err := b.lab.Host(ctx, lab.HostSpec{Name: "box", Accounts: []lab.Account{{Name: "dana"}}})
	if err != nil {
		return err
	}

	far, err := wan.Listen(ctx, "127.0.0.1:0", net.JoinHostPort(h.Addr(), "22"), wan.Profile{Delay: roundTrip / 2})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, far.Close()) }()

	_, port, err := net.SplitHostPort(far.Addr())
	if err != nil {
		return err
	}

	file, err := b.config(fmt.Sprintf("Host box\n  User dana\n  HostName %s\nHost far\n  User dana\n  HostName 127.0.0.1\n  Port %s\n  HostKeyAlias %s\n",
		h.Addr(), port, h.Addr()), h.KnownHosts()+"\n")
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

	if err := b.do("fleet", "trust", "far", "-F", file, "--trust", "known_hosts"); err != nil {
		return err
	}
	if err := b.do("fleet", "host", "link", "box", "far", "-F", file); err != nil {
		return err
	}

	return turns(farRounds,
		b.line("ssh true, new connection, round trip of "+roundTrip.String(), "ssh", "-F", file, "far", "true"),
		b.line("fleet --no-mux exec true, new connection, round trip of "+roundTrip.String(), "fleet", "--no-mux", "exec", "box", "--", "true"))
}
