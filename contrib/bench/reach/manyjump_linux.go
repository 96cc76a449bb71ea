package main

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// behindJumpHost opens c.behind connections through one jump host, under `ulimit -n 1024`. One computer cannot hold so
// many agents, so each command reaches the same machines with another SSH configuration. To fleet's shared connections,
// these are other machines.
func (c *crowd) behindJumpHost() error {
	if err := c.configure("  ProxyJump jump\n"); err != nil {
		return err
	}

	// A pin includes the jump hosts on the way. All accounts share the host key.
	if err := c.do("fleet", "trust", c.names[0], "-F", c.file, "--trust", "known_hosts"); err != nil {
		return err
	}
	if err := failed(c.limited(c.cmd("fleet", "mux", "start"))); err != nil {
		return err
	}

	status, err := c.muxStatus()
	if err != nil {
		return err
	}

	before := footprintOf(status.PID)
	begin := time.Now()
	opened := 0
	for round := 0; opened < c.behind; round++ {
		if err := c.configure(fmt.Sprintf("  ProxyJump jump\n  ConnectTimeout %d\n", 100+round)); err != nil {
			return err
		}
		if err := failed(c.limited(c.exec().cmd())); err != nil {
			return err
		}
		opened += c.machines
	}

	fmt.Printf("%-66s %8.2f ms\n", fmt.Sprintf("fleet, %d connections through one jump host, ulimit -n 1024:", opened), ms(time.Since(begin)))
	status, err = c.muxStatus()
	if err != nil {
		return err
	}

	after := footprintOf(status.PID)
	kept := float64(len(status.Connections))
	fmt.Printf("  %.0f are kept, in %d processes with %.1f MB and %d descriptors; without connections, %.1f MB and %d\n",
		kept, after.processes, after.megabytes, after.descriptors, before.megabytes, before.descriptors)
	fmt.Printf("  for each kept connection: %.2f MB, %.1f descriptors\n",
		(after.megabytes-before.megabytes)/kept, float64(after.descriptors-before.descriptors)/kept)
	return nil
}

// limited returns the same command under a soft and hard limit of 1,024 open files.
func (c *crowd) limited(cmd *exec.Cmd) *exec.Cmd {
	return c.cmd("sh", append([]string{"-c", `ulimit -n 1024 && exec "$@"`, "sh"}, cmd.Args...)...)
}

func (c *crowd) muxStatus() (status wire.MuxStatus, err error) {
	out, err := c.cmd("fleet", "mux", "status", "--json").Output()
	if err != nil {
		return status, fmt.Errorf("fleet mux status: %w", err)
	}
	return status, json.Unmarshal(out, &status)
}
