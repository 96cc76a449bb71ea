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

// relayedStreams compares bulk transfers through a nearby relay with ssh and scp through a TCP proxy, which stands for the depot.
func relayedStreams(ctx context.Context, b *bench) error {
	return onFarBox(ctx, b, func(f farBox) error {
		proxy, err := wan.Listen(ctx, "127.0.0.1:0", f.host.Addr()+":22", wan.Profile{})
		if err != nil {
			return err
		}
		defer proxy.Close()

		_, port, _ := net.SplitHostPort(proxy.Addr())
		peer := fmt.Sprintf("-F config -o HostName=127.0.0.1 -o Port=%s -o HostKeyAlias=%s -o ControlPath=%s/proxied", port, f.host.Addr(), f.dir)
		if err := errors.Join(f.prepareStreams(128, lab.Distance{}), f.script("ssh "+peer+" -fNM box >/dev/null 2>&1")); err != nil {
			return err
		}
		defer f.script("ssh " + peer + " -O exit box")

		return f.withDepot(func() error { return errors.Join(f.timePeer(farRounds, peer), f.timeStreams(farRounds, "--via-depot")) })
	})
}

// streams compares bulk transfers of 256 MiB at a round trip of 100 ms and 1 Gbit/s.
func streams(ctx context.Context, b *bench) error {
	return onFarBox(ctx, b, func(f farBox) error {
		far := lab.Distance{RoundTrip: roundTrip}
		if err := errors.Join(f.prepareStreams(256, far), f.timePeer(1, "-F config")); err != nil {
			return err
		}

		const forgetLogins = `rm -f "$HOME"/.local/state/fleet/further-logins.json` // as if 30 seconds had passed
		reconnect := func() error { return errors.Join(f.script(forgetLogins), f.reconnectAt(far)) }
		return errors.Join(
			turnsApart(farRounds, reconnect, f.stream("fleet exec box -- cat large >first")),
			turns(1, f.stream("fleet exec box -- cat large >second")),         // no login is left, so it has three connections
			f.script(forgetLogins+"; fleet exec box -- cat large >/dev/null"), // opens the fourth
			f.timeStreams(farRounds, ""),
			turns(1, f.stream("fleet exec --one-connection box -- cat large >received"), f.stream("fleet exec --one-connection -i box -- cksum <large")),
			f.withDepot(func() error { return f.timeStreams(farRounds, "--via-depot") }),
			f.compareText(128, far),
			f.compareText(8, lab.Distance{RoundTrip: roundTrip, BytesPerSecond: 10e6 / 8}))
	})
}

func (f farBox) stream(script string) line { return f.line(script, "sh", f.shellArgs(script)...) }

// prepareStreams puts random data in the file "large" on both sides, and serves it on the machine's port 8080.
func (f farBox) prepareStreams(mib int, d lab.Distance) error {
	return errors.Join(f.reconnectAt(lab.Distance{}),
		f.script(fmt.Sprintf("head -c %dM /dev/urandom >large; scp -F config large box:; fleet exec box --detach -- busybox httpd -f -p 127.0.0.1:8080", mib)),
		f.reconnectAt(d))
}

func (f farBox) removeCopies() error { return f.script("rm -f received; $ssh box rm -f copy") }

func (f farBox) timePeer(rounds int, options string) error {
	if err := f.script("ssh " + options + " -O forward -L 127.0.0.1:18081:127.0.0.1:8080 box"); err != nil {
		return err
	}
	return turnsApart(rounds, f.removeCopies,
		f.stream("ssh "+options+" box cat large >received"),
		f.stream("ssh "+options+" box cksum <large"),
		f.stream("curl -fsS -o received http://127.0.0.1:18081/large # ssh -L"),
		f.stream("scp "+options+" large box:copy"))
}

func (f farBox) timeStreams(rounds int, flag string) error {
	return f.inWindow("fleet forward "+flag+" box 18082:8080", func(p *typist) error {
		if err := p.await(" -> "); err != nil {
			return err
		}
		return turnsApart(rounds, f.removeCopies,
			f.stream("fleet exec "+flag+" box -- cat large >received"),
			f.stream("fleet exec "+flag+" -i box -- cksum <large"),
			f.stream("fleet file cat "+flag+" box:large >received"),
			f.stream("fleet file write "+flag+" box:copy <large"),
			f.stream("curl -fsS -o received http://127.0.0.1:18082/large # fleet forward "+flag),
			f.stream("fleet cp "+flag+" large box:copy"))
	})
}

// compareText sends the sources in this machine's /usr, repeated if there are too few.
func (f farBox) compareText(mib int, d lab.Distance) error {
	fmt.Printf("-- %d MiB of text, %+v\n", mib, d)
	text := fmt.Sprintf("for i in $(seq %d); do tar -cf - -C /usr include share/perl; done 2>/dev/null | head -c %[1]dM >text", mib)
	if err := errors.Join(f.script("$ssh box '"+text+"'"), f.reconnectAt(d)); err != nil {
		return err
	}
	return turns(1,
		f.stream("$ssh box cat text >received"),
		f.stream("$ssh -C -o ControlPath=none box cat text >received"),
		f.stream("fleet exec box -- cat text >received"),
		f.stream("fleet exec -i box -- cksum <received"))
}

// relayCipher measures what encryption costs a small device. It turns off Go's use of AES instructions; sshd uses ChaCha20 anyway.
func relayCipher(ctx context.Context, b *bench) error {
	b.login = "GODEBUG=cpu.aes=off"
	return onFarBox(ctx, b, func(f farBox) error {
		return f.withDepot(func() error {
			if err := f.reconnectAt(lab.Distance{}); err != nil {
				return err
			}
			err := f.script(`$ssh box 'head -c 128M /dev/urandom >large'
fleet exec --via-depot box -- sh -c 'grep -q cpu.aes=off /proc/$(pgrep -f "` + relayProcess + `")/environ'`)
			if err != nil {
				return err
			}

			if err := f.cpuTime(ctx, "sshd", "^sshd: dana", "$ssh box cat large"); err != nil {
				return err
			}
			return f.cpuTime(ctx, "the relay", relayProcess, "fleet exec --via-depot box -- cat large")
		})
	})
}

// relayProcess matches the command line of a machine's end of a relay.
const relayProcess = "fleet-plugins [m]eeting"

// cpuTime prints the CPU time that the machine's processes with a matching command line spend on a command's output.
func (f farBox) cpuTime(ctx context.Context, name, pattern, command string) error {
	const tick = 10 * time.Millisecond // USER_HZ
	used := func() (ticks time.Duration, err error) {
		const script = `for pid in $(pgrep -u dana -f "$0"); do sed 's/.*) //' /proc/$pid/stat; done | awk '{ t += $12 + $13 } END { print t }'`
		out, err := f.host.Exec(ctx, "root", "sh", "-c", script, pattern)
		if err == nil {
			_, err = fmt.Sscan(out, &ticks)
		}
		return ticks * tick, err
	}

	var took []time.Duration
	for range farRounds {
		before, err := used()
		if err != nil {
			return err
		}
		if err := f.script(command + " >received"); err != nil {
			return err
		}
		after, err := used()
		if err != nil {
			return err
		}
		took = append(took, after-before)
	}

	spread("CPU time of "+name+", 128 MiB of output", took)
	return nil
}
