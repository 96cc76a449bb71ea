package main

import (
	"context"
	"fmt"

	"fleet.example/fleet/contrib/test/lab"
)

// orders measures fleet run on a machine that SSH reaches, from the start of fleet until it has printed the output.
func orders(ctx context.Context, b *bench) error {
	h, err := b.lab.Host(ctx, lab.HostSpec{Name: "box", Accounts: []lab.Account{{Name: "dana"}}})
	if err != nil {
		return err
	}

	file, err := b.config(fmt.Sprintf("Host box\n  User dana\n  HostName %s\n", h.Addr()), h.KnownHosts())
	if err != nil {
		return err
	}

	// With the default interval, no check-in helps the order along.
	b.pace = nil
	if err := b.plane(ctx); err != nil {
		return err
	}

	if err := b.do("fleet", "install", "box", "-F", file, "--name", "box", "--trust", "known_hosts"); err != nil {
		return err
	}
	if err := b.do("fleet", "wait", "box", "--for", "ready"); err != nil {
		return err
	}
	if err := b.do("fleet", "mux", "start"); err != nil {
		return err
	}
	defer b.do("fleet", "mux", "stop")

	const printsOutput = `[ "$(fleet "$@" run box -- echo text)" = text ]`
	return turns(15,
		b.line("fleet run, open connection", "sh", "-c", printsOutput, "sh"),
		b.line("fleet run, new connection", "sh", "-c", printsOutput, "sh", "--no-mux"),
	)
}
