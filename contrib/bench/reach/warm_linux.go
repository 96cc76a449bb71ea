package main

import (
	"context"
	"fmt"
	"os/exec"
	"strings"

	"fleet.example/fleet/contrib/test/lab"
)

const (
	accounts = 20
	commands = 200 // number of commands, for all accounts together
	atOnce   = 16
)

// warm compares commands over open connections: the shared connections of fleet, and the master
// connections of ssh.
func warm(ctx context.Context, b *bench) (err error) {
	spec := lab.HostSpec{SSHDConfig: "MaxStartups 100\n"}
	for i := range accounts {
		spec.Accounts = append(spec.Accounts, lab.Account{Name: fmt.Sprintf("u%02d", i+1)})
	}

	h, err := b.farHost(ctx, spec)
	if err != nil {
		return err
	}

	var config, hosts strings.Builder
	for _, a := range spec.Accounts {
		fmt.Fprintf(&config, "Host %s\n  User %s\n  HostName %s\n", a.Name, a.Name, h.Addr())
		fmt.Fprintf(&hosts, "%s name=%s label.env=lab\n", a.Name, a.Name)
	}

	config.WriteString("Host *\n  ControlPath " + b.dir + "/cm-%n\n")
	file, err := b.config(config.String(), h.KnownHosts()+"\n")
	if err != nil {
		return err
	}

	if err := b.plane(ctx); err != nil {
		return err
	}

	for _, a := range spec.Accounts {
		if err := b.do("fleet", "install", a.Name, "-F", file, "--name", a.Name, "--label", "env=lab", "--trust", "known_hosts"); err != nil {
			return err
		}
	}

	if err := b.do("fleet", "mux", "start"); err != nil {
		return err
	}
	defer b.do("fleet", "mux", "stop")

	if err := b.do("fleet", "exec", "u01", "--", "sh", "-c", "echo text >note"); err != nil {
		return err
	}

	for range 20 {
		if err := b.do("fleet", "exec", "u02", "--", "true"); err != nil {
			return err
		}
	}

	for _, name := range names(spec.Accounts) {
		// Do not capture the output. The ssh master continues in the background and would keep
		// the output pipes open, and Run would wait until they close.
		c := b.cmd("ssh", "-F", file, "-fNM", name)
		if err := c.Run(); err != nil {
			return fmt.Errorf("ssh -M %s: %w", name, err)
		}
		defer b.cmd("ssh", "-F", file, "-O", "exit", name).Run()
	}

	short := []line{
		b.line("ssh true over a master", "ssh", "-F", file, "u01", "true"),
		b.line("fleet exec true over a shared connection", "fleet", "exec", "u01", "--", "true"),
		b.line("fleet exec -i --env A=b true", "fleet", "exec", "-i", "--env", "A=b", "u01", "--", "true"),
		b.line("fleet ls", "fleet", "ls"),
		b.line("fleet sessions, 20 sessions", "fleet", "sessions", "u02"),
		b.line("fleet sessions, growing by 200 sessions", "fleet", "sessions", "u01"),
		b.line("fleet file cat", "fleet", "file", "cat", "u01:note"),
		b.line("fleet file ls", "fleet", "file", "ls", "u01:"),
		b.line("fleet show", "fleet", "show", "u01"),
		b.line("fleet logs -n 10", "fleet", "logs", "u01", "-n", "10"),
		b.line("fleet audit", "fleet", "audit"),
		b.line("fleet host ls", "fleet", "host", "ls"),
		b.line("fleet mux status", "fleet", "mux", "status"),
		b.line("fleet version", "fleet", "version"),
		b.line("ssh -V", "ssh", "-V")}

	if err := quietAndBusy(ctx, func() error { return turns(101, short...) }); err != nil {
		return err
	}

	var all strings.Builder
	for range commands / accounts {
		all.WriteString(strings.Join(names(spec.Accounts), "\n") + "\n")
	}

	if err := turns(3,
		line{fmt.Sprintf("%d ssh true over %d masters, %d at once", commands, accounts, atOnce), func() error {
			c := b.cmd("xargs", "-P", fmt.Sprint(atOnce), "-I{}", "ssh", "-F", file, "{}", "true")
			c.Stdin = strings.NewReader(all.String())
			return failed(c)
		}},
		line{fmt.Sprintf("%d runs of fleet exec -l, each on %d accounts, %d at a time", commands/accounts, accounts, atOnce), func() error {
			for range commands / accounts {
				if err := b.do("fleet", "exec", "-l", "env=lab", "--parallel", fmt.Sprint(atOnce), "--", "true"); err != nil {
					return err
				}
			}
			return nil
		}}); err != nil {
		return err
	}

	if err := b.setDistance(lab.Distance{RoundTrip: roundTrip}); err != nil {
		return err
	}
	if err := turns(41,
		b.line("ssh true over a master, round trip of 100 ms", "ssh", "-F", file, "u01", "true"),
		b.line("fleet exec true, round trip of 100 ms", "fleet", "exec", "u01", "--", "true")); err != nil {
		return err
	}

	if err := b.setDistance(lab.Distance{}); err != nil {
		return err
	}
	return turnsApart(5, func() error { return b.lab.FlushConntrack(ctx) },
		b.line("fleet exec true after the network forgot the connection", "fleet", "exec", "u01", "--", "true"))
}

func names(accounts []lab.Account) (out []string) {
	for _, a := range accounts {
		out = append(out, a.Name)
	}
	return out
}

func failed(c *exec.Cmd) error {
	if out, err := c.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", c.Args[0], err, out)
	}
	return nil
}
