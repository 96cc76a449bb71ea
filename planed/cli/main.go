// Package cli is the command line of planed. The server itself is implemented in planed/server.
package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/interrupt"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/api"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/setup"
)

// Main runs planed and returns its exit code.
func Main(args []string, io command.IO, version string) int {
	app := App(version)
	app.LoadConfig = func() (map[string]string, error) { return loadSettings(io.Getenv, serveCommand(version).Flags.Names()) }
	wrapToChownNewFiles(app.Commands)
	whole := func() *command.App { return app }
	app.Commands = append(app.Commands, command.ManPagesCommand(whole, "8"), command.HiddenCompleteCommand(whole, command.Completer{}))
	exit := app.Main(args, io)
	if exit == fault.Interrupted {
		interrupt.ReraiseSIGINTInScript(syscall.SIGINT) // a shell stops only if it received that signal too
	}
	return exit
}

// App describes the commands of planed.
func App(version string) *command.App {
	return &command.App{
		Name:     "planed",
		Summary:  "fleet's control plane",
		Version:  version,
		Examples: examples,
		Commands: []*command.Command{
			setupCommand(),
			initCommand(),
			serveCommand(version),
			gateCommand(),
			statusCommand(),
			checkStoreCommand(),
			auditCommand(),
			backupCommand(),
			restoreCommand(),
			savePlanePartCommand(),
			signBackupCommand(),
			restorePlanePartCommand(),
			migrateCommand(),
			tryDatabaseCommand(),
			recoverOwnerCommand(),
			recoverRollbackCommand(),
			caCommand(),
			{
				Name: "openapi", Summary: "print the OpenAPI document for the plane's HTTP API",
				Run: func(_ context.Context, c *command.Call) error {
					_, err := c.Stdout.Raw().Write([]byte(api.OpenAPI))
					return err
				},
			},
			command.CompletionScriptCommand(""),
			{
				Name: "version", Summary: "print the version", Flags: command.JSONFlags(false),
				Run: func(_ context.Context, c *command.Call) error {
					if c.WantsJSON() {
						return c.PrintJSON(wire.Version{Schema: wire.SchemaVersion, Version: version, Level: wire.CurrentLevel})
					}
					_, err := c.Stdout.Printf("planed %s\n", version)
					return err
				},
			},
		},
	}
}

// wrapToChownNewFiles wraps all commands so that new files in the data directory belong to the owner of the directory,
// even if root runs the command.
func wrapToChownNewFiles(commands []*command.Command) {
	for _, k := range commands {
		wrapToChownNewFiles(k.Sub)
		run := k.Run
		if run == nil {
			continue
		}

		k.Run = func(ctx context.Context, c *command.Call) error {
			datadir.UndoFSGroupPermissions(dataFlagValue(c))
			after := datadir.PrepareChownOfNewFiles(dataFlagValue(c))
			err := run(ctx, c)
			if own := after(); err == nil && own != nil {
				err = fmt.Errorf("cannot change the owner of a new file: %w", own)
			}
			return err
		}
	}
}

// dataFlag declares --data for a command that looks at or maintains a plane. Its default is the directory of the service.
func dataFlag() command.Flag { return bindDataFlag(new(string), setup.PlaneDir) }

// requiredDataFlag declares --data for a command that creates, runs or overwrites a plane, and so must not guess which one.
func requiredDataFlag() command.Flag { return bindDataFlag(new(string), "") }

func bindDataFlag(into *string, usual string) command.Flag {
	return command.String(into, "data", usual, "the plane's data directory `DIR`")
}

// dataFlagValue returns the value of --data as it was typed, or its default if that directory has a plane. Otherwise,
// and if the command has no such flag, it returns "".
func dataFlagValue(c *command.Call) (dir string) {
	var set bool
	c.Bind(command.Flags{bindDataFlag(&dir, "").TrackSet(&set)})
	if set || dir == "" {
		return dir
	}
	if _, err := os.Stat(filepath.Join(dir, datadir.FilePlane)); errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	return dir
}

// dataDir returns the result of dataFlagValue as an absolute path, or an error if there is none.
func dataDir(c *command.Call) (string, error) {
	dir := dataFlagValue(c)
	if dir == "" {
		return "", fault.Usagef("--data DIR is missing").
			WithHint("use the directory that was given to planed init; for the service, that is %s", setup.PlaneDir)
	}
	return filepath.Abs(dir)
}

// loadDataDirConfig opens the data directory given by --data. This also works while the plane is running.
func loadDataDirConfig(c *command.Call) (string, datadir.PlaneConfig, error) {
	dir, err := dataDir(c)
	if err != nil {
		return "", datadir.PlaneConfig{}, err
	}
	p, err := datadir.LoadPlaneConfigWithHint(dir)
	return dir, p, err
}

// dialIfRunning connects to the plane that uses the directory. It returns nil if no plane
// is running.
func dialIfRunning(dir string) (*admin.Client, error) {
	c, err := admin.Dial(dir, datadir.FileSocket)
	if errors.Is(err, admin.ErrNotRunning) {
		return nil, nil
	}
	return c, err
}
