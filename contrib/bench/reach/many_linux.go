package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/contrib/test/lab"
)

// manySize holds the sizes of the part "many".
type manySize struct{ machines, parallel, rounds, behind int }

// crowd is many machines: the accounts of one lab host, or a host each in the part "sudo".
type crowd struct {
	*bench
	manySize
	host     *lab.Host
	names    []string
	file     string // the ssh configuration
	controls string // the directory of ssh's master sockets
}

// measure installs the machines, compares fleet with its peers, and then moves the machines behind a jump host.
func (size manySize) measure(ctx context.Context, b *bench) error {
	c, err := size.boot(ctx, b)
	if err != nil {
		return err
	}
	defer b.do("fleet", "mux", "stop")

	if err := c.install(); err != nil {
		return err
	}

	peers := c.peers("true")
	if err := c.compare("new connections", peers, c.exec("--no-mux")); err != nil {
		return err
	}

	if err := c.compareKept(peers); err != nil {
		return err
	}

	return c.behindJumpHost()
}

// boot starts the host and a plane.
func (size manySize) boot(ctx context.Context, b *bench) (*crowd, error) {
	spec := lab.HostSpec{Name: "box", SSHDConfig: "MaxStartups 1000\n"}
	for i := range size.machines {
		spec.Accounts = append(spec.Accounts, lab.Account{Name: fmt.Sprintf("u%03d", i+1)})
	}

	c := &crowd{bench: b, manySize: size, names: names(spec.Accounts), controls: b.dir + "/cm"}
	spec.Accounts = append(spec.Accounts, lab.Account{Name: "jump"})
	var err error
	c.host, err = b.lab.Host(ctx, spec)
	if err != nil {
		return nil, err
	}

	if err := c.configure(""); err != nil {
		return nil, err
	}

	b.pace = nil // at the default interval, the agents' check-ins hardly disturb the measurements
	if err := b.plane(ctx); err != nil {
		return nil, err
	}

	return c, nil
}

// configure writes the ssh configuration. `options` are further lines for the machines. All tools get the same
// key exchange, because ssh's default is much slower than fleet's.
func (c *crowd) configure(options string) (err error) {
	text := fmt.Sprintf("Host u*\n  HostName %s\n%sHost jump\n  HostName %[1]s\n  User jump\n", c.host.Addr(), options)
	for _, name := range c.names {
		text += fmt.Sprintf("Host %s\n  User %[1]s\n", name)
	}
	c.file, err = c.config(text+"Host *\n  KexAlgorithms curve25519-sha256\n  ControlPath "+c.controls+"/%n\n", c.host.KnownHosts()+"\n")
	return err
}

func (c *crowd) install(flags ...string) error {
	var hosts strings.Builder
	for _, name := range c.names {
		fmt.Fprintf(&hosts, "%s name=%[1]s label.env=lab\n", name)
	}

	list := filepath.Join(c.dir, "hosts")
	if err := os.WriteFile(list, []byte(hosts.String()), 0o600); err != nil {
		return err
	}

	// The machines share this computer's processors, so more installs at once would only run into time limits.
	args := []string{"install", "--hosts", list, "-F", c.file, "--trust", "known_hosts", "--parallel", "4"}
	took, err := measured(c.cmd("fleet", append(args, flags...)...))
	if err != nil {
		return err
	}

	fmt.Printf("%-66s %8.2f ms\n", "install: processor time on the workstation, for each host:", ms(took.own)/float64(c.machines))
	return nil
}

// tool is a program that runs `true` on all machines.
type tool struct {
	name string
	cmd  func() *exec.Cmd
}

func (c *crowd) exec(flags ...string) tool {
	args := append(flags, "exec", "-l", "env=lab", "--parallel", strconv.Itoa(c.parallel), "--", "true")
	return tool{"fleet", func() *exec.Cmd { return c.cmd("fleet", args...) }}
}

// peers returns the other tools that are installed, and prints the names of the missing ones.
func (c *crowd) peers(command string) (found []tool) {
	parallel, hosts := strconv.Itoa(c.parallel), strings.Join(c.names, ",")
	for _, peer := range []struct {
		name     string
		programs []string
		args     []string
	}{
		{"pdsh", []string{"pdsh"}, []string{"-S", "-R", "ssh", "-f", parallel, "-w", hosts, command}},
		{"clush", []string{"clush"}, []string{"-S", "-n", "-f", parallel, "-o", "-F " + c.file, "-w", hosts, command}},
		{"pssh", []string{"parallel-ssh", "pssh"}, []string{"-t", "0", "-p", parallel, "-x", "-F " + c.file, "-H", strings.Join(c.names, " "), command}},
	} {
		path := firstInstalled(peer.programs)
		if path == "" {
			fmt.Printf("%s is skipped, because it is not installed\n", peer.name)
			continue
		}
		found = append(found, tool{peer.name, func() *exec.Cmd {
			cmd := c.cmd(path, peer.args...)
			cmd.Env = append(cmd.Env, "PDSH_SSH_ARGS_APPEND=-F "+c.file)
			return cmd
		}})
	}

	return found
}

func firstInstalled(programs []string) string {
	for _, name := range programs {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	return ""
}

// compareKept compares the tools over ssh's master connections and fleet's shared connections. "single" has
// commands for one machine.
func (c *crowd) compareKept(peers []tool, single ...line) error {
	if err := os.Mkdir(c.controls, 0o700); err != nil {
		return err
	}

	for _, name := range c.names {
		// Do not capture the output, because the master would keep the pipes open.
		if err := c.cmd("ssh", "-F", c.file, "-fNM", name).Run(); err != nil {
			return fmt.Errorf("ssh -M %s: %w", name, err)
		}
		defer c.cmd("ssh", "-F", c.file, "-O", "exit", name).Run()
	}

	if err := c.do("fleet", "mux", "start"); err != nil {
		return err
	}
	defer c.do("fleet", "mux", "stop")

	if err := failed(c.exec().cmd()); err != nil {
		return err
	}
	if err := turns(101, single...); err != nil {
		return err
	}

	return c.compare("kept connections", peers, c.exec())
}

// compare runs the tools in turn, and prints the median run of each.
func (c *crowd) compare(title string, peers []tool, fleet tool) error {
	tools := append(slices.Clone(peers), fleet)
	runs := make([][]cost, len(tools))
	for range c.rounds {
		for i, t := range tools {
			took, err := measured(t.cmd())
			if err != nil {
				return err
			}
			runs[i] = append(runs[i], took)
		}
	}

	var medians []time.Duration
	for i, t := range tools {
		slices.SortFunc(runs[i], func(a, b cost) int { return int(a.elapsed - b.elapsed) })
		median := runs[i][c.rounds/2]
		medians = append(medians, median.elapsed)
		fmt.Printf("%-66s %s\n", fmt.Sprintf("%s, %d machines, %s:", t.name, c.machines, title), median)
	}

	if len(peers) > 0 {
		ratio := float64(medians[len(peers)]) / float64(slices.Min(medians[:len(peers)]))
		fmt.Printf("%-66s %8.2f\n", "fleet against the best peer, "+title+":", ratio)
	}

	return nil
}
