package session

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/remote/sshproxy"
	"fleet.example/fleet/core/system/pipesize"
	"fleet.example/fleet/core/system/stdio"
	"fleet.example/fleet/core/workstation/lookup"
	"fleet.example/fleet/core/workstation/sshsetup"
)

// proxyPipeSize lets a stream keep enough data in flight to get lanes, even on a busy workstation.
const proxyPipeSize = 1 << 20

type sshProxyOptions struct{ host, suffix string }

func sshProxyCommand(via reach.Reach) *command.Command {
	var opts sshProxyOptions
	return &command.Command{
		Name:      "ssh-proxy",
		ArgsUsage: "MACHINE",
		Summary:   "serve ssh as its ProxyCommand; see fleet help ssh-setup",
		Help: `fleet answers ssh on standard input and output, on this workstation, and carries out its requests
through the machine's agent. It chooses the route as fleet shell does.`,
		MinArgs: 1, MaxArgs: 1,
		Positional:         []*string{&opts.host},
		ReadsStdin:         true,
		ExternalMayReplace: true,
		Flags:              command.Flags{command.String(&opts.suffix, "suffix", sshsetup.DefaultSuffix, "remove a dot and `WORD` from the end of MACHINE")},
		Run:                factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runSSHProxy(ctx, c, via, opts) }),
	}
}

func runSSHProxy(ctx context.Context, c *factory.Call, via reach.Reach, opts sshProxyOptions) error {
	if command.IsTerminal(c.Stdin) {
		return fault.Usagef("only ssh can run this command").WithHint("fleet help ssh-setup")
	}
	setup, err := openSSHSetup(c, opts.suffix)
	if err != nil {
		return err
	}
	hostKey, err := setup.HostKey()
	if err != nil {
		return err
	}

	// Ctrl-C reaches the proxy's process group even if ssh lives on, as a ControlMaster does. Ignoring it would affect children.
	signal.Reset(syscall.SIGINT)
	signal.Notify(make(chan os.Signal, 1), syscall.SIGINT, syscall.SIGQUIT, syscall.SIGHUP, syscall.SIGPIPE)
	if in, isFile := stdio.AsFile(c.Stdin); isFile {
		pipesize.Enlarge(in, proxyPipeSize)
	}
	if out, isFile := stdio.AsFile(c.Stdout.Raw()); isFile {
		pipesize.Enlarge(out, proxyPipeSize)
	}

	return sshproxy.Serve(ctx, sshproxy.Config{
		In: c.Stdin, Out: c.Stdout.Raw(), HostKey: hostKey, HasNoStderr: isDiscarded(c.Stderr.Raw()), OnLogin: leaveTerminalJob,
		Connect: func(ctx context.Context, user string) (*reach.Agent, error) {
			return opts.connect(reach.WithAttendingUser(ctx), c, via, setup, user)
		},
		Describe: func(err error) string {
			var text strings.Builder
			command.PrintError(c.Stderr.WithWriter(&text), "fleet", fault.Of(err))
			return text.String()
		},
	})
}

func (opts sshProxyOptions) connect(ctx context.Context, c *factory.Call, via reach.Reach, setup sshsetup.Setup, user string) (*reach.Agent, error) {
	word := strings.TrimSuffix(opts.host, "."+opts.suffix)
	if err := lookup.CheckNameOrID(word); err != nil {
		return nil, err
	}
	if err := selectTiedPlane(c, setup); err != nil {
		return nil, err
	}

	found, err := opts.findIgnoringCase(ctx, c, via, setup, word)
	if err != nil {
		return nil, err
	}
	if user != sshsetup.AnyAccount {
		return via.OpenFoundExactly(ctx, c, found.Machine, found.word, []string{user})
	}

	configured := setup.ConfiguredUser(c.Factory.SSHResolver(), opts.host)
	if configured.User == "" {
		return via.OpenFoundExactly(ctx, c, found.Machine, found.word, nil)
	}

	agent, err := via.OpenFoundExactly(ctx, c, found.Machine, found.word, []string{configured.User})
	if errors.Is(err, reach.ErrOtherAccount) {
		return nil, fault.Of(err).WithHint("change or remove the line User %s in %s", configured.User, configured.File)
	}
	return agent, err
}

func selectTiedPlane(c *factory.Call, setup sshsetup.Setup) error {
	named := c.Factory.PlaneSelection().URL
	if cmdflags.GlobalsOf(c.Call).PlaneGiven && named != setup.Read().Plane { // the user has copied the settings
		c.Factory.SelectPlane(c.Factory.Dirs.CurrentURL(named))
		return nil
	}

	url, err := setup.Plane(c.Factory.Dirs)
	if url != "" {
		c.Factory.SelectPlane(url)
	}
	return err
}

// namedMachine is a machine, and the word that selects it exactly.
type namedMachine struct {
	lookup.Machine
	word string
}

// findIgnoringCase returns the machine for a name that ssh has lowercased.
func (opts sshProxyOptions) findIgnoringCase(ctx context.Context, c *factory.Call, via reach.Reach, setup sshsetup.Setup, word string) (namedMachine, error) {
	p, err := c.Factory.Plane()
	if err != nil || wire.IsMachineID(word) { // Find reports the error, or offers a login
		return opts.findOnly(ctx, c, via, []string{word})
	}

	spellings := setup.Spellings(ctx, p, planeClientOf(c), word)
	if len(spellings) == 0 {
		spellings = []string{word}
	}
	found, err := opts.findOnly(ctx, c, via, spellings)

	// The lookup can have fetched newer names from the team.
	if p, planeErr := c.Factory.Plane(); planeErr == nil {
		if signed := sshsetup.SignedSpellings(p, word); len(signed) > 0 && !slices.Equal(signed, spellings) {
			return opts.findOnly(ctx, c, via, signed)
		}
	}
	return found, err
}

// findOnly returns the machine that all spellings select. One machine can have two, because a link keeps a former name.
func (opts sshProxyOptions) findOnly(ctx context.Context, c *factory.Call, via reach.Reach, spellings []string) (namedMachine, error) {
	var found []namedMachine
	for _, word := range spellings {
		machine, err := via.Find(ctx, c, word)
		if err != nil {
			return namedMachine{}, err
		}
		found = append(found, namedMachine{machine, word})
	}

	if !slices.ContainsFunc(found, func(m namedMachine) bool { return m.ID != found[0].ID }) {
		isCurrent := func(m namedMachine) bool { return m.word == m.Name }
		return found[max(slices.IndexFunc(found, isCurrent), 0)], nil
	}

	hint := "rename one of them, or use its ID"
	for _, m := range found {
		hint += fmt.Sprintf("\nfor %s: ssh %s.%s", m.word, m.ID, opts.suffix)
	}
	return namedMachine{}, fault.Usagef("ssh cannot tell %s apart, because it ignores case", strings.Join(spellings, " and ")).WithHint("%s", hint)
}

// leaveTerminalJob moves this process out of the job of the ssh that started it. With ControlPersist, other commands share
// this proxy, and Ctrl-Z in the first one must not stop them. The call fails if the process leads a group already.
func leaveTerminalJob() { syscall.Setsid() }

func isDiscarded(w io.Writer) bool {
	file, isFile := stdio.AsFile(w)
	if !isFile {
		return false
	}

	got, _ := file.Stat()
	null, _ := os.Stat(os.DevNull)
	return os.SameFile(got, null)
}
