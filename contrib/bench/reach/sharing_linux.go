package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"fleet.example/fleet/contrib/test/lab"
)

const thinBytes = 2e6 / 8 // per second

func fairLink(perSecond int) lab.Distance {
	return lab.Distance{RoundTrip: roundTrip, BytesPerSecond: perSecond, Fair: true}
}

// sharing measures how a shell and a copy affect each other.
func sharing(ctx context.Context, b *bench) error {
	relayed := func(f farBox) error { return f.withDepot(f.echoesAtDepot) }
	return onFarBox(ctx, b, farBox.echoesOverSSH, farBox.echoesBehindOneQueue, relayed, farBox.copiesBesideShell)
}

// throughput measures a file's way to the depot and on to a machine, without a limit on the link's speed.
func throughput(ctx context.Context, b *bench) error {
	return onFarBox(ctx, b, func(f farBox) error {
		return f.withDepot(func() error {
			if err := f.reconnectAt(lab.Distance{}); err != nil {
				return err
			}
			change := func() error { return f.script("head -c 256M /dev/urandom >large; sync") }
			return turnsApart(7, change, f.line("fleet run --file, 256 MiB", "sh", f.shellArgs("fleet run box --file large -- true")...))
		})
	})
}

// withDepot runs a depot until use() returns.
func (f farBox) withDepot(use func() error) error {
	depotd, pin, err := f.depot()
	if err != nil {
		return err
	}
	defer depotd.Wait()
	defer depotd.Process.Kill()

	if err := f.do("fleet", "depot", "use", f.depotURL(), "--pin", pin); err != nil {
		return err
	}

	return use()
}

// echoesOverSSH gives scp a connection of its own, as it has by default.
func (f farBox) echoesOverSSH() error {
	return errors.Join(
		f.reconnectAt(fairLink(thinBytes)),
		f.script("head -c 4M dump >part"),
		f.echoesDuring("$ssh -t box", "scp -F config -o ControlPath=none part box:first"),
		f.echoesDuring("fleet shell box", "fleet cp part box:second"),
		f.echoesDuring("fleet shell box", "fleet cp box:second second"))
}

// echoesBehindOneQueue uses a router that buffers 128 kB for all connections together.
func (f farBox) echoesBehindOneQueue() error {
	fmt.Println("-- with one queue")
	defer fmt.Println("--")

	return errors.Join(
		f.reconnectAt(lab.Distance{RoundTrip: roundTrip, BytesPerSecond: thinBytes, Queue: 500 * time.Millisecond}),
		f.echoesDuring("$ssh -t box", "scp -F config -o ControlPath=none part box:queued-by-scp"),
		f.echoesDuring("fleet shell box", "fleet cp part box:queued-by-fleet"))
}

func (f farBox) echoesAtDepot() error {
	return errors.Join(
		f.reconnectAt(fairLink(thinBytes)),
		f.echoesDuring("fleet shell --via-depot box", "fleet cp --via-depot part box:third"),
		f.echoesDuring("fleet shell --via-depot box", "fleet cp --via-depot box:third third"))
}

func (f farBox) echoesDuring(shell, transfer string) error {
	return f.inWindow(shell, func(p *typist) error {
		if err := p.begin(); err != nil {
			return err
		}

		copied := make(chan error, 1)
		go func() { copied <- f.script(transfer) }()
		var took []time.Duration
		for len(copied) == 0 || took == nil {
			d, err := p.stroke()
			if err != nil {
				return errors.Join(err, <-copied)
			}
			took = append(took, d)
		}

		spread("echo during "+transfer, took)
		return <-copied
	})
}

func (f farBox) copiesBesideShell() error {
	if err := errors.Join(f.setSpeed(fastBytes), f.script("head -c 256M /dev/urandom >large")); err != nil {
		return err
	}

	copies := func(when string) error {
		remove := func() error { return f.script("$ssh box rm -f large") }
		return turnsApart(farRounds, remove, f.line("fleet cp, 256 MiB "+when, "fleet", "cp", f.dir+"/large", "box:"))
	}

	if err := copies("alone"); err != nil {
		return err
	}

	return f.inWindow("fleet shell box", func(p *typist) error { return errors.Join(p.begin(), copies("beside a shell")) })
}
