package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"fleet.example/fleet/contrib/test/lab"
)

const (
	copied     = 1 << 30 // size of the large file in bytes
	smallFiles = 10_000
	smallAway  = 1_000 // number of small files for a distant host; lower, because scp needs at least one round trip per file
	smallSize  = 2 << 10
)

// copies compares `fleet cp` with scp and tar, for near and distant hosts. All of them use a
// connection that is already open.
func copies(ctx context.Context, b *bench) error { return withCopier(ctx, b, timeCopies) }

func gigabyte(ctx context.Context, b *bench) error {
	return withCopier(ctx, b, func(c copier) error {
		if err := c.make(); err != nil {
			return err
		}
		return c.large(0)
	})
}

func smallCopies(ctx context.Context, b *bench) error {
	return withCopier(ctx, b, func(c copier) error {
		if err := c.make(); err != nil {
			return err
		}
		return c.small("many", smallFiles, 0)
	})
}

// withCopier installs a host behind a link, opens the connections of fleet and ssh to it, and calls measure.
func withCopier(ctx context.Context, b *bench, measure func(copier) error) (err error) {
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

	defer b.disconnect()
	if err := b.reconnectAt(lab.Distance{}); err != nil {
		return err
	}
	return measure(copier{b, file})
}

func timeCopies(c copier) error {
	if err := c.make(); err != nil {
		return err
	}

	for _, d := range []struct {
		rtt time.Duration
		do  []func(rtt time.Duration) error
	}{
		{0, []func(time.Duration) error{c.large, func(rtt time.Duration) error { return c.small("many", smallFiles, rtt) }}},
		{20 * time.Millisecond, []func(time.Duration) error{func(rtt time.Duration) error { return c.small("few", smallAway, rtt) }}},
		{100 * time.Millisecond, []func(time.Duration) error{c.large}},
	} {
		if err := c.reconnectAt(lab.Distance{RoundTrip: d.rtt}); err != nil {
			return err
		}
		for _, do := range d.do {
			if err := do(d.rtt); err != nil {
				return err
			}
		}
	}

	return nil
}

// copier measures copies. The field file is the path of the configuration for scp and ssh.
type copier struct {
	*bench
	file string
}

// c.clean removes the copies on the host and on this machine.
func (c copier) clean() error {
	return c.do("sh", "-c", fmt.Sprintf("rm -rf %s/back* && ssh -F %s box 'rm -rf new*; sync'", c.dir, c.file))
}

func (c copier) large(rtt time.Duration) error {
	at, back, file := fmt.Sprintf(" (round trip %v)", rtt), c.dir+"/back", c.dir+"/large"
	rounds := 3
	if rtt > 0 {
		rounds = 1 // one round is enough, because each copy takes minutes and the delay makes the times stable
	}

	// fleet cp flushes its copy, and scp does not. Each line therefore ends when the copy is on the disk.
	flushThere, flushHere := " && ssh -F "+c.file+" box sync new", " && sync "+back
	return turnsApart(rounds, c.clean,
		c.line("scp of 1 GiB to the host"+at, "sh", "-c", "scp -qF "+c.file+" "+file+" box:new"+flushThere),
		c.line("fleet cp of 1 GiB to the host"+at, "sh", "-c", "fleet cp "+file+" box:new"+flushThere),
		c.line("scp of 1 GiB from the host"+at, "sh", "-c", "scp -qF "+c.file+" box:large "+back+flushHere),
		c.line("fleet cp of 1 GiB from the host"+at, "sh", "-c", "fleet cp box:large "+back+flushHere))
}

func (c copier) small(name string, n int, rtt time.Duration) error {
	at, back, dir := fmt.Sprintf(" (round trip %v)", rtt), c.dir+"/back", c.dir+"/"+name
	// Each copy gets a new name, and no copy is removed before the end. ext4 does not reuse the
	// space of removed files for 5 s, and searching for other space would take longer than the
	// copy.
	copies := 0
	next := func() error {
		copies++
		return c.do("ssh", "-F", c.file, "box", "sync")
	}

	// Only fleet cp flushes its copy, so each line ends with sync, which covers the lab's hosts too.
	shell := func(name, script string) line {
		return line{name, func() error { return c.do("sh", "-c", fmt.Sprintf("N=%d; %s && sync", copies, script)) }}
	}
	if err := c.clean(); err != nil {
		return err
	}

	time.Sleep(10 * time.Second)
	err := turnsApart(3, next,
		shell(fmt.Sprintf("scp -r of %d files to the host%s", n, at), fmt.Sprintf("scp -rqF %s %s box:new$N", c.file, dir)),
		shell(fmt.Sprintf("tar | ssh tar of %d files to the host%s", n, at),
			fmt.Sprintf(`tar -C %s -cf - . | ssh -F %s box "mkdir new$N && tar -C new$N -xf -"`, dir, c.file)),
		shell(fmt.Sprintf("fleet cp -r of %d files to the host%s", n, at), fmt.Sprintf("fleet cp -r %s box:new$N", dir)),
		shell(fmt.Sprintf("scp -r of %d files from the host%s", n, at), fmt.Sprintf("scp -rqF %s box:%s %s$N", c.file, name, back)),
		shell(fmt.Sprintf("ssh tar | tar of %d files from the host%s", n, at),
			fmt.Sprintf("mkdir %s$N && ssh -F %s box 'tar -C %s -cf - .' | tar -C %s$N -xf -", back, c.file, name, back)),
		shell(fmt.Sprintf("fleet cp -r of %d files from the host%s", n, at), fmt.Sprintf("fleet cp -r box:%s %s$N", name, back)))

	return errors.Join(err, c.clean())
}

// b.make creates the files to copy, on this machine and on the host.
func (b *bench) make() error {
	if err := b.do("sh", "-c", fmt.Sprintf("head -c %d /dev/urandom > %s/large", copied, b.dir)); err != nil {
		return err
	}

	content := make([]byte, smallSize)
	for name, n := range map[string]int{"many": smallFiles, "few": smallAway} {
		for i := range n {
			dir := filepath.Join(b.dir, name, fmt.Sprintf("d%02d", i%100))
			if i < 100 {
				if err := os.MkdirAll(dir, 0o755); err != nil {
					return err
				}
			}
			copy(content, fmt.Sprint(i))
			if err := os.WriteFile(fmt.Sprintf("%s/f%05d", dir, i), content, 0o644); err != nil {
				return err
			}
		}
	}

	for _, name := range []string{"large", "many", "few"} {
		if err := b.do("fleet", "cp", "-r", b.dir+"/"+name, "box:"); err != nil {
			return err
		}
	}

	return nil
}
