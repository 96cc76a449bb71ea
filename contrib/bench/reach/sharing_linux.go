package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"time"

	"fleet.example/fleet/contrib/test/lab/wan"
)

const thinBytes = 2e6 / 8 // per second

func sharedLink(roundTrip time.Duration, perSecond int) wan.Profile {
	return wan.Profile{Delay: roundTrip / 2, UpBytes: perSecond, DownBytes: perSecond, Shared: true}
}

// sharing measures how a shell and a copy affect each other.
func sharing(ctx context.Context, b *bench) error {
	relayed := func(f farBox) error { return f.withDepot(ctx, f.echoesAtDepot) }
	return onFarBox(ctx, b, farBox.echoesOverSSH, farBox.echoesBehindOneQueue, relayed, farBox.copiesBesideShell)
}

// upload measures fleet run --file at a distance.
func upload(ctx context.Context, b *bench) error {
	return onFarBox(ctx, b, func(f farBox) error {
		return f.withDepot(ctx, func(link *wan.Proxy) error { return f.uploads(ctx, link) })
	})
}

// throughput measures a file's way to the depot and on to a machine, without a limit on the link's speed.
func throughput(ctx context.Context, b *bench) error {
	return onFarBox(ctx, b, func(f farBox) error {
		return f.withDepot(ctx, func(*wan.Proxy) error {
			f.link.SetProfile(wan.Profile{})
			change := func() error { return f.script("head -c 256M /dev/urandom >large; sync") }
			return turnsApart(7, change, f.line("fleet run --file, 256 MiB", "sh", f.shellArgs("fleet run box --file large -- true")...))
		})
	})
}

// withDepot runs a depot behind a proxy until use() returns.
func (f farBox) withDepot(ctx context.Context, use func(link *wan.Proxy) error) error {
	at := f.lab.PlaneAddr()
	link, err := wan.Listen(ctx, at+":8445", at+":8444", wan.Profile{})
	if err != nil {
		return err
	}
	defer link.Close()

	depotd, pin, err := f.depot()
	if err != nil {
		return err
	}
	defer depotd.Wait()
	defer depotd.Process.Kill()

	if err := f.do("fleet", "depot", "use", "https://"+link.Addr(), "--pin", pin); err != nil {
		return err
	}

	return use(link)
}

// echoesOverSSH gives scp a connection of its own, as it has by default.
func (f farBox) echoesOverSSH() error {
	f.link.SetProfile(sharedLink(2*oneWay, thinBytes))
	return errors.Join(
		f.script("head -c 4M dump >part"),
		f.echoesDuring("$ssh -t box", "scp -F config -o ControlPath=none part box:first"),
		f.echoesDuring("fleet shell box", "fleet cp part box:second"),
		f.echoesDuring("fleet shell box", "fleet cp box:second second"))
}

// echoesBehindOneQueue uses a router that buffers 128 kB for all connections together.
func (f farBox) echoesBehindOneQueue() error {
	fmt.Println("-- with one queue")
	defer fmt.Println("--")

	f.link.SetProfile(wan.Profile{Delay: oneWay, UpBytes: thinBytes, DownBytes: thinBytes, Queue: 500 * time.Millisecond})
	return errors.Join(
		f.echoesDuring("$ssh -t box", "scp -F config -o ControlPath=none part box:queued-by-scp"),
		f.echoesDuring("fleet shell box", "fleet cp part box:queued-by-fleet"))
}

func (f farBox) echoesAtDepot(link *wan.Proxy) error {
	link.SetProfile(sharedLink(oneWay, thinBytes)) // a relay crosses it twice
	return errors.Join(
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
	f.link.SetProfile(sharedLink(2*oneWay, fastBytes))
	if err := f.script("head -c 256M /dev/urandom >large"); err != nil {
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

// uploads drains the machine, so that no download competes for the link or the CPU.
func (f farBox) uploads(ctx context.Context, link *wan.Proxy) error {
	profile := sharedLink(50*time.Millisecond, fastBytes)
	link.SetProfile(profile)
	f.link.SetProfile(wan.Profile{})

	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := saveAndFlush(f.dir+"/received", r.Body); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}))
	defer server.Close()

	peer, err := wan.Listen(ctx, "127.0.0.1:0", server.Listener.Addr().String(), profile)
	if err != nil {
		return err
	}
	defer peer.Close()

	if err := f.script("head -c 100M /dev/urandom >large; fleet drain box"); err != nil {
		return err
	}

	change := func() error { return f.script("echo >>large") } // fleet would reuse an earlier upload
	return turnsApart(5, change,
		f.line("curl, 100 MiB", "sh", f.shellArgs(fmt.Sprintf("curl -fsSk -T large https://%s/", peer.Addr()))...),
		f.line("fleet run --file, 100 MiB", "sh", f.shellArgs("fleet run box --detach --file large -- true")...))
}

func saveAndFlush(path string, content io.Reader) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	_, err = io.Copy(file, content)
	return errors.Join(err, file.Sync(), file.Close())
}
