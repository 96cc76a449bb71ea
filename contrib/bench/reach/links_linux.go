package main

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/workstation/localstate"
)

// Sizes of the part "links".
const (
	linkedMachines = 20
	fewLinks       = 100
	manyLinks      = 5000
	manyDown       = 1000
)

// links shows that the time of a command grows with its own machines, and hardly with the other links of the computer.
// Each link has a Host block in the ssh configuration. The further links lead to a closed port.
func links(ctx context.Context, b *bench) error {
	c, err := manySize{machines: linkedMachines, parallel: linkedMachines}.boot(ctx, b)
	if err != nil {
		return err
	}
	defer b.do("fleet", "mux", "stop")

	if err := c.install(); err != nil {
		return err
	}

	files, err := filepath.Glob(b.dir + "/home/.local/state/fleet/planes/*/links.json")
	if err != nil || len(files) != 1 {
		return fmt.Errorf("found %d files with links: %v", len(files), err)
	}

	if err := b.do("fleet", "run", "--all", "--id", "batch", "--", "echo", "text"); err != nil {
		return err
	}
	if err := b.do("fleet", "mux", "start"); err != nil {
		return err
	}

	for _, count := range []int{fewLinks, manyLinks} {
		if err := c.addLinks(files[0], count); err != nil {
			return err
		}
		among := fmt.Sprintf(", %d machines among %d links", linkedMachines, count)
		err := turns(7,
			b.line("exec"+among, "fleet", "exec", strings.Join(c.names, ","), "--", "true"),
			b.line("order output"+among, "fleet", "order", "output", "batch"))
		if err != nil {
			return err
		}
	}

	for _, count := range []int{fewLinks, manyDown} {
		command := fmt.Sprintf(`fleet exec 'down-[1-%d]' -- true 2>&1 | grep -qx '0 ok, %[1]d failed'`, count)
		if err := turns(5, b.line(fmt.Sprintf("exec, %d machines that are down", count), "sh", "-c", command)); err != nil {
			return err
		}
	}

	return nil
}

// minCachedConfigAge is the age from which fleet caches what ssh says about a configuration file.
const minCachedConfigAge = 3100 * time.Millisecond

// addLinks gives the computer this many links to machines that are down.
func (c *crowd) addLinks(path string, count int) error {
	var file struct {
		Links map[string]localstate.Link `json:"links"`
	}
	if err := durable.ReadJSON(path, &file); err != nil {
		return err
	}

	var blocks strings.Builder
	maps.DeleteFunc(file.Links, func(_ string, l localstate.Link) bool { return strings.HasPrefix(l.MachineName, "down-") })
	for i := 1; i <= count; i++ {
		name := fmt.Sprintf("down-%d", i)
		id := wire.NewMachineID()
		file.Links[id] = localstate.Link{MachineID: id, MachineName: name, Host: name, SSHArgs: []string{"-F", c.file}, DataDir: "/data", RuntimeDir: "/run"}
		fmt.Fprintf(&blocks, "Host %s\n  HostName 127.0.0.1\n  Port 1\n", name)
	}

	text, err := json.Marshal(file)
	if err != nil {
		return err
	}

	if err := os.WriteFile(path, text, 0o600); err != nil {
		return err
	}
	if err := c.configure(blocks.String()); err != nil {
		return err
	}

	<-time.After(minCachedConfigAge)
	return nil
}
