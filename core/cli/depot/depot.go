package depot

import (
	"context"
	"os"
	"os/exec"
	"syscall"

	"fleet.example/fleet/core/cli/support/factory"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot/serveflag"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/clipath"
	"fleet.example/fleet/core/workstation/localstate"
)

// Command returns fleet depot.
func Command(b installenv.Build) *command.Command {
	serve := serveflag.Command(runServe)
	serve.Standalone = true
	return &command.Command{
		Name:    "depot",
		Summary: "exchange output and files with machines that SSH does not reach",
		Help: `A depot is storage that you and your machines both reach by outbound HTTPS. Machines upload the
output of their orders to it, encrypted for your computer and your team's. fleet run and fleet order output read
it there if SSH does not reach a machine. Machines need no setting, and the plane does not know
of the depot. It also carries the files of fleet run --file and --fetch. At the built-in
depot, fleet shell, cp, forward and others meet a machine without a link: see --via-depot.

Run fleet depot serve on a server, and then the command that it prints on your computer. An
S3-compatible bucket works too: see fleet help depot use.`,
		Replaceable: true,
		Sub:         []*command.Command{useCommand(b), showCommand(), forgetCommand(), serve},
	}
}

func forgetCommand() *command.Command {
	return command.WithDone(&command.Command{
		Name:    "forget",
		Summary: "stop using the chosen depot",
		Help: `Orders that are already submitted still upload their output. This computer keeps its key, so it
can read that output if you choose the depot again. In a team, the team stops using the depot.`,
		Run: factory.Run(runForget),
	})
}

func runForget(_ context.Context, c *factory.Call) error {
	if err := c.Factory.Dirs.ForgetDepot(); err != nil {
		return err
	}
	if err := c.Factory.Dirs.KeepMeetingDepot(nil); err != nil {
		return err
	}
	return c.Factory.NoteForTeam(localstate.DepotChange)
}

// runServe replaces this process with depotd.
func runServe(_ context.Context, _ *command.Call, opts *serveflag.Options) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	program, found, _ := clipath.FindProgram(self, "depotd")
	if !found {
		program, err = exec.LookPath("depotd")
	}
	if err != nil {
		return fault.New(fault.Failure, "no_depotd", "cannot find the program depotd").WithHint("install the package fleet-plane")
	}
	return syscall.Exec(program, append([]string{"depotd"}, opts.Args()...), os.Environ())
}
