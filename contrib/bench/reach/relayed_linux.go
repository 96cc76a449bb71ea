package main

import (
	"context"
	"fmt"
	"time"

	"fleet.example/fleet/contrib/test/lab/wan"
)

// relayedStreams compares bulk transfers through a relay with ssh and scp through a TCP proxy, which stands for the depot.
func relayedStreams(ctx context.Context, b *bench) error {
	return onFarBox(ctx, b, func(f farBox) error {
		return f.withDepot(ctx, func(depot *wan.Proxy) error {
			if err := f.prepareRelay(); err != nil {
				return err
			}
			return f.inWindow("fleet forward --via-depot box 18082:8080", func(p *typist) error {
				if err := p.await(" -> "); err != nil {
					return err
				}
				if err := f.compareStreams(depot, 0, 128); err != nil {
					return err
				}
				return f.compareStreams(depot, 2*oneWay, 32)
			})
		})
	})
}

func (f farBox) prepareRelay() error {
	f.link.SetProfile(wan.Profile{})
	return f.script(`fleet exec --via-depot box --detach -- busybox httpd -f -p 127.0.0.1:8080
$ssh -O forward -L 127.0.0.1:18081:127.0.0.1:8080 box`)
}

func (f farBox) compareStreams(depot *wan.Proxy, roundTrip time.Duration, mib int) error {
	f.link.SetProfile(wan.Profile{})
	if err := f.script(fmt.Sprintf("head -c %dM /dev/urandom >large; scp -F config large box:", mib)); err != nil {
		return err
	}

	f.link.SetProfile(wan.Profile{Delay: roundTrip / 2})
	depot.SetProfile(wan.Profile{Delay: roundTrip / 4}) // a relay crosses it twice
	row := func(name, script string) line {
		return f.line(fmt.Sprintf("%s, %d MiB (round trip %v)", name, mib, roundTrip), "sh", f.shellArgs(script)...)
	}

	remove := func() error { return f.script("rm -f received; $ssh box rm -f copy") }
	return turnsApart(farRounds, remove,
		row("ssh, output", "$ssh box cat large >received"),
		row("fleet exec, output", "fleet exec --via-depot box -- cat large >received"),
		row("ssh -L", "curl -fsS -o received http://127.0.0.1:18081/large"),
		row("fleet forward", "curl -fsS -o received http://127.0.0.1:18082/large"),
		row("scp", "scp -F config large box:copy"),
		row("fleet cp", "fleet cp --via-depot large box:copy"))
}

// relayCipher measures what encryption costs a small device. It turns off Go's use of AES instructions; sshd uses ChaCha20 anyway.
func relayCipher(ctx context.Context, b *bench) error {
	b.login = "GODEBUG=cpu.aes=off"
	return onFarBox(ctx, b, func(f farBox) error {
		return f.withDepot(ctx, func(*wan.Proxy) error {
			f.link.SetProfile(wan.Profile{})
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
