package main

import (
	"context"
	"fmt"
	"strings"

	"fleet.example/fleet/contrib/test/lab"
)

// throughSudo compares commands as root. A host has only one root, so each machine is a host here. A host needs about
// 100 MB of memory and six of root's inotify instances, so 100 machines need fs.inotify.max_user_instances=1024.
func (size manySize) throughSudo(ctx context.Context, b *bench) error {
	c := &crowd{bench: b, manySize: size, controls: b.dir + "/cm"}
	if err := c.bootWithSudo(ctx); err != nil {
		return err
	}

	if err := c.install("--sudo"); err != nil {
		return err
	}

	peers := c.peers("sudo true")
	if err := c.compare("new connections", peers, c.exec("--no-mux")); err != nil {
		return err
	}

	return c.compareKept(peers,
		b.line("ssh sudo true over a master", "ssh", "-F", c.file, c.names[0], "sudo", "true"),
		b.line("fleet exec true through sudo", "fleet", "exec", c.names[0], "--", "true"))
}

// bootWithSudo starts the hosts and a plane.
func (c *crowd) bootWithSudo(ctx context.Context) (err error) {
	var config, known strings.Builder
	for i := range c.machines {
		name := fmt.Sprintf("h%03d", i+1)
		h, err := c.lab.Host(ctx, lab.HostSpec{Name: name})
		if err != nil {
			return err
		}
		if _, err := h.Exec(ctx, "root", "sh", "-c", "echo 'user ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/user"); err != nil {
			return err
		}
		c.names = append(c.names, name)
		fmt.Fprintf(&config, "Host %s\n  HostName %s\n", name, h.Addr())
		fmt.Fprintln(&known, h.KnownHosts())
	}

	fmt.Fprintf(&config, "Host *\n  User user\n  KexAlgorithms curve25519-sha256\n  ControlPath %s/%%n\n", c.controls)
	if c.file, err = c.config(config.String(), known.String()); err != nil {
		return err
	}

	c.pace = nil
	return c.plane(ctx)
}
