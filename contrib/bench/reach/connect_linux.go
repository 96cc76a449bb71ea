package main

import (
	"context"
	"errors"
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

// script compares scripts of ten commands that begin without a connection, with a round trip of 100 ms.
func script(ctx context.Context, b *bench) error {
	file, err := b.installFarBox(ctx)
	if err != nil {
		return err
	}
	if err := b.setDistance(lab.Distance{RoundTrip: roundTrip}); err != nil {
		return err
	}

	tenTimes := func(name, command string) line {
		return b.line(name, "/usr/bin/setsid", "--wait", "sh", "-ec", "for i in 1 2 3 4 5 6 7 8 9 10; do "+command+"; done", file)
	}
	stopMux := func() error { return b.do("fleet", "mux", "stop") }
	defer stopMux()

	return turnsApart(5, stopMux,
		tenTimes("ten times ssh true", `ssh -F "$0" box true`),
		tenTimes("ten times fleet exec true", "fleet exec box -- true"))
}

// plainSSH compares ssh through fleet ssh-setup, over an open connection of the mux, with ssh to the same host.
func plainSSH(ctx context.Context, b *bench) error {
	return onFarBox(ctx, b, func(f farBox) error {
		if err := errors.Join(f.prepareStreams(256, lab.Distance{RoundTrip: roundTrip}), f.script("fleet ssh-setup --add-to fleet_config")); err != nil {
			return err
		}

		const direct, proxied = "ssh -F config -o ControlPath=none box ", "ssh -F fleet_config box.fleet "
		return errors.Join(
			turns(9, f.stream(direct+"true"), f.stream(proxied+"true")),
			turns(farRounds, f.stream(direct+"cat large >received"), f.stream(proxied+"cat large >received"),
				f.stream(direct+"cksum <large"), f.stream(proxied+"cksum <large")))
	})
}

func connectAt(ctx context.Context, b *bench, roundTrip time.Duration, nearRounds, farRounds int) (err error) {
	file, err := b.installFarBox(ctx)
	if err != nil {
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

// installFarBox starts a plane and a farHost, installs the agent, and returns the path of the ssh configuration.
func (b *bench) installFarBox(ctx context.Context) (file string, err error) {
	h, err := b.farHost(ctx, lab.HostSpec{})
	if err != nil {
		return "", err
	}

	if file, err = b.boxConfig(h, ""); err != nil {
		return "", err
	}
	if err := b.plane(ctx); err != nil {
		return "", err
	}

	return file, b.do("fleet", "install", "box", "-F", file, "--name", "box", "--trust", "known_hosts")
}
