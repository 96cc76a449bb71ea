package release

import (
	"context"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/workstation/release"
	"fleet.example/fleet/core/workstation/release/history"
)

type getOptions struct {
	nameAndVersion, outputDir, signKeyFile string
	withPerMachineFiles                    bool
}

func getCommand(via reach.Reach) *command.Command {
	opts := new(getOptions)
	return &command.Command{
		Name:      "get",
		ArgsUsage: "NAME[=VERSION] DIR",
		Summary:   "write a version's scripts and files to a directory",
		Help: `Without VERSION, fleet uses the latest good version. DIR must be new or empty. fleet writes:

  command                the command, or the script's name and arguments
  script, verify, undo   the scripts of --script, --verify and --undo
  files/                 the files of --file
  each/                  with --entries, the current per-machine files
  named/NAME             a link to each/ with the name that --each had

Variables and input are not written. This command requires a member with full access.`,
		MinArgs:    2,
		MaxArgs:    2,
		Positional: []*string{&opts.nameAndVersion, &opts.outputDir},
		Flags: command.JSONFlags(false).With(
			command.Bool(&opts.withPerMachineFiles, "entries", "also write the per-machine files from --each, which often contain secrets"),
			keyring.SignKeyFlag(&opts.signKeyFile),
		),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error {
			name, version, named := strings.Cut(opts.nameAndVersion, "=")
			hasEmptyVersion := named && version == ""
			if hasEmptyVersion || opts.outputDir == "" {
				return fault.Usagef("VERSION and DIR must not be empty")
			}
			return withReleases(ctx, c, via, opts.signKeyFile, []string{name}, func(o loadedReleases) error {
				return runGet(ctx, c.Call, o.snapshot, o.snapshot.Release(name), version, opts)
			})
		}),
	}
}

func runGet(ctx context.Context, c *command.Call, snapshot *release.Snapshot, r *history.Release, version string, opts *getOptions) error {
	if err := r.CheckExists(); err != nil {
		return err
	}

	mark, err := snapshot.Export(ctx, r, version, opts.outputDir, opts.withPerMachineFiles)
	if err != nil {
		return err
	}
	if c.WantsJSON() {
		return c.PrintJSON(newAffectedVersionDoc(mark))
	}

	_, err = c.Stdout.Printf("wrote %s to %s\n", mark, opts.outputDir)
	return err
}
