package depot

import (
	"context"
	"os"
	"os/exec"
	"syscall"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot/serveflag"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/system/clipath"
	"fleet.example/fleet/core/workstation/localstate"
)

// Command returns fleet depot.
func Command(b installenv.Build) *command.Command {
	serve := serveflag.Command(execDepotd)
	serve.SkipsSetup = true
	return &command.Command{
		Name:    "depot",
		Summary: "exchange output and files with machines that SSH cannot reach",
		Help: `A depot is storage that both you and your machines reach over outbound HTTPS. Machines upload
order output to it, encrypted for your workstation and those of your team. fleet run and fleet
order output read the output from the depot when a machine is not reachable over SSH. Machines
need no configuration, and the plane holds no key to the depot. The depot also transfers
files for fleet run --file and --fetch. The built-in depot can relay fleet shell, cp, forward
and other commands to a machine without a link.

Run fleet depot serve on a server, then run the command it prints on your workstation. An
S3-compatible bucket also works: see fleet help depot use.`,
		ExternalMayReplace: true,
		Sub:                []*command.Command{useCommand(b), showCommand(), copyFromCommand(), forgetCommand(), serve},
	}
}

func forgetCommand() *command.Command {
	return command.WithJSONDone(&command.Command{
		Name:    "forget",
		Summary: "stop using the current depot",
		Help: `Orders that were already submitted still upload their output. This workstation keeps its key, so
it can read that output if you select the depot again. In a team, the whole team stops using the
depot.`,
		Run: factory.AdaptRun(runForget),
	})
}

func runForget(_ context.Context, c *factory.Call) error {
	if err := c.Factory.Dirs.ForgetDepot(); err != nil {
		return err
	}
	if err := c.Factory.Dirs.SaveRelayDepot(nil); err != nil {
		return err
	}
	return c.Factory.QueueTeamChange(localstate.DepotChange)
}

// execDepotd replaces this process with depotd.
func execDepotd(_ context.Context, _ *command.Call, opts *serveflag.Options) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}

	program, found, _ := clipath.FindHelperProgram(self, "depotd")
	if !found {
		program, err = exec.LookPath("depotd")
	}
	if err != nil {
		return fault.New(fault.Failure, "no_depotd", "cannot find the program depotd").WithHint("install the package fleet-plane")
	}

	return syscall.Exec(program, append([]string{"depotd"}, opts.Args()...), os.Environ())
}
