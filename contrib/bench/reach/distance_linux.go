package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/creack/pty"

	"fleet.example/fleet/contrib/test/lab"
)

const (
	slowBytes = 20e6 / 8 // per second
	fastBytes = 200e6 / 8
	farRounds = 3
	floodFor  = 10 * time.Second
)

// farBox is the machine "box" behind a slow link. Both fleet and ssh have an open connection to it.
type farBox struct {
	*bench
	host *lab.Host
	file string // the configuration of ssh
}

// distance compares everyday work on a distant machine with ssh and tmux.
func distance(ctx context.Context, b *bench) error {
	return onFarBox(ctx, b, farBox.returns, farBox.interrupts, farBox.forwards, farBox.input)
}

func onFarBox(ctx context.Context, b *bench, measures ...func(farBox) error) error {
	h, err := b.farHost(ctx, lab.HostSpec{})
	if err != nil {
		return err
	}

	if out, err := h.Exec(ctx, "root", "sh", "-c", `echo "$0" >>/etc/environment`, b.login); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}

	f := farBox{bench: b, host: h}
	f.file, err = b.boxConfig(h, "")
	if err := cmp.Or(err, b.plane(ctx)); err != nil {
		return err
	}

	if err := b.do("fleet", "install", "box", "-F", f.file, "--name", "box", "--trust", "known_hosts"); err != nil {
		return err
	}

	defer b.disconnect()
	if err := errors.Join(f.setSpeed(slowBytes), f.script("head -c 30000000 /dev/urandom >dump")); err != nil {
		return err
	}

	for _, measure := range measures {
		if err := measure(f); err != nil {
			return err
		}
	}

	return nil
}

func (f farBox) setSpeed(perSecond int) error {
	return f.reconnectAt(lab.Distance{RoundTrip: roundTrip, BytesPerSecond: perSecond})
}

// shellArgs returns the arguments of sh for a script in which $ssh has its configuration.
func (f farBox) shellArgs(script string) []string {
	return []string{"-ec", fmt.Sprintf("cd %s; export TERM=xterm; ssh='ssh -F %s'; %s", f.dir, f.file, script)}
}

func (f farBox) script(text string) error { return f.do("sh", f.shellArgs(text)...) }

// inWindow runs a command in a terminal until use() returns.
func (f farBox) inWindow(command string, use func(*typist) error) error {
	c := f.cmd("sh", f.shellArgs("exec "+command)...)
	tty, err := pty.StartWithSize(c, &pty.Winsize{Rows: 24, Cols: 80})
	if err != nil {
		return err
	}
	defer c.Wait()
	defer tty.Close()
	defer time.AfterFunc(sessionLimit, func() { c.Process.Kill() }).Stop()
	return use(&typist{c, tty})
}

// await reads the terminal until a text appears.
func (p *typist) await(text string) error {
	var seen []byte
	for buf := make([]byte, 64<<10); !bytes.Contains(seen, []byte(text)); {
		n, err := p.tty.Read(buf)
		if err != nil {
			return fmt.Errorf("no %q after %q: %w", text, seen, err)
		}
		seen = append(seen[max(len(seen)-200, 0):], buf[:n]...)
	}
	return nil
}

// scrollback measures the return to a session whose output is ordinary text.
func scrollback(ctx context.Context, b *bench) error {
	return onFarBox(ctx, b, func(f farBox) error { return f.returnsAfter("a file listing", "find /usr -ls | head -n 20000") })
}

func (f farBox) returns() error {
	return f.returnsAfter("100 MB", "head -c 75000000 /dev/urandom | base64 -w 2000")
}

func (f farBox) returnsAfter(output, job string) error {
	err := f.script(`job='` + job + `; echo latest-line; echo >>printed; exec cat'
fleet exec -t --detach --name job box -- sh -c "$job"
$ssh box "tmux new -d '$job'"'; touch printed; until [ $(wc -l <printed) = 2 ]; do sleep 1; done'`)
	if err != nil {
		return err
	}

	for _, command := range []string{"$ssh -t box tmux attach", "fleet attach box job"} {
		before := f.link.Bytes()
		attach := func() error { return f.inWindow(command, func(p *typist) error { return p.await("latest-line") }) }
		if err := turns(farRounds, line{command + ", after " + output, attach}); err != nil {
			return err
		}
		fmt.Printf("  %d kB each\n", (f.link.Bytes()-before)/farRounds/1000)
	}

	return nil
}

func (f farBox) interrupts() error {
	const flood = ` box 'trap "echo has-stopped; exec sleep 5" INT; base64 -w 2000 /dev/urandom'`
	for _, command := range []string{"$ssh -t", "fleet rsh -t"} {
		var took []time.Duration
		for range farRounds {
			began := time.Now()
			err := f.inWindow(command+flood, func(p *typist) error {
				defer time.AfterFunc(floodFor, func() { p.tty.WriteString("\x03") }).Stop()
				return p.await("has-stopped")
			})
			if err != nil {
				return err
			}
			took = append(took, time.Since(began)-floodFor)
		}

		spread(command+", Ctrl-C after a flood", took)
	}

	return nil
}

func (f farBox) input() error {
	if err := f.setSpeed(fastBytes); err != nil {
		return err
	}
	return turns(farRounds,
		f.line("ssh, 30 MB of input", "sh", f.shellArgs("$ssh box wc -c <dump")...),
		f.line("fleet exec -i, 30 MB of input", "sh", f.shellArgs("fleet exec -i box -- wc -c <dump")...))
}

// forwards makes 200 requests, six at once and each over a new connection.
func (f farBox) forwards() error {
	err := f.script(`fleet exec box --detach -- sh -c 'head -c 5000 /dev/urandom >page; exec busybox httpd -f -p 127.0.0.1:8080'
$ssh -O forward -L 127.0.0.1:18081:127.0.0.1:8080 box`)
	if err != nil {
		return err
	}

	requests := func(name, port string) line {
		return f.line(name+", 200 requests", "sh", "-c",
			"curl -fsS -Z --parallel-immediate --parallel-max 6 'http://127.0.0.1:"+port+"/page?[1-200]' >/dev/null")
	}

	return f.inWindow("fleet forward box 18082:8080", func(p *typist) error {
		if err := p.await(" -> "); err != nil {
			return err
		}
		return turns(farRounds, requests("ssh -L", "18081"), requests("fleet forward", "18082"))
	})
}
