package cli

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"fleet.example/fleet/core/cli/complete"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
)

// As in git, a program named fleet-NAME on PATH becomes the command "fleet NAME". fleet starts the program only when the
// user names it, as a command or after "fleet help". Listings and completion never start it, because a script might ignore
// its arguments and make real changes.

// externalCommands returns a command for each fleet-NAME program on the given search path. It skips relative
// directories, so that a file in the working directory cannot become a command.
func externalCommands(path string) (found []*command.Command) {
	for _, dir := range filepath.SplitList(path) {
		if !filepath.IsAbs(dir) {
			continue
		}

		entries, _ := os.ReadDir(dir) // PATH often names directories that do not exist
		for _, e := range entries {
			name, ok := strings.CutPrefix(e.Name(), "fleet-")
			if !ok || !isAllowedExternalName(name) || slices.ContainsFunc(found, func(c *command.Command) bool { return c.Name == name }) {
				continue
			}
			if program, err := exec.LookPath(filepath.Join(dir, e.Name())); err == nil {
				found = append(found, externalCommand(name, program))
			}
		}
	}

	slices.SortFunc(found, func(a, b *command.Command) int { return strings.Compare(a.Name, b.Name) })
	return found
}

// isAllowedExternalName reports whether fleet-NAME may be used as a command. It excludes fleet's own helper programs
// and plugins.
func isAllowedExternalName(name string) bool {
	kind, _, plugin := strings.Cut(name, "-")
	return wire.CheckName(name) == nil && !slices.Contains([]string{"front", "host", "plugins"}, name) &&
		!(plugin && slices.Contains([]string{"transport", "service", "probe"}, kind))
}

func externalCommand(name, program string) *command.Command {
	return &command.Command{Name: name, HelpGroup: "Programs on your PATH", ArgsUsage: "…", Summary: "run " + program,
		Run: factory.AdaptRun(func(_ context.Context, c *factory.Call) error {
			env, err := externalEnviron(c)
			if err == nil {
				err = syscall.Exec(program, append([]string{"fleet-" + name}, c.Args...), env)
			}
			return fmt.Errorf("cannot run %s: %w", program, err)
		})}
}

// externalEnviron returns the environment for an external command. Each global setting that differs from its
// default is exported as a variable, so the same settings apply if the program calls fleet.
func externalEnviron(c *factory.Call) ([]string, error) {
	settings, err := factory.EffectiveSettings(c)
	if err != nil {
		return nil, err
	}

	env := os.Environ()
	for _, s := range settings {
		if s.EnvVariable == "" || s.SourceKind == wire.SettingDefault {
			continue
		}
		if s.Key == "token_file" && s.Value != "" { // the program may change its working directory
			if s.Value, err = filepath.Abs(s.Value); err != nil {
				return nil, err
			}
		}
		env = slices.DeleteFunc(env, func(kv string) bool { return strings.HasPrefix(kv, s.EnvVariable+"=") })
		env = append(env, s.EnvVariable+"="+s.Value)
	}

	return env, nil
}

// completeExternal asks the program fleet_complete-NAME for candidates, as kubectl does for its plugins.
func completeExternal(ctx context.Context, call *command.Call, name string, words []string) (found []command.Candidate) {
	c := factory.CallOf(call)
	env, err := externalEnviron(c)
	if err != nil || !isAllowedExternalName(name) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, complete.LookupTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, "fleet_complete-"+name, words...)
	cmd.Env = env
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // without a terminal, the program cannot prompt
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }

	out, err := cmd.StdoutPipe()
	if err != nil || cmd.Start() != nil {
		return nil
	}

	for lines := bufio.NewScanner(io.LimitReader(out, 1<<20)); lines.Scan(); {
		word, description, _ := strings.Cut(lines.Text(), "\t")
		found = append(found, command.Candidate{Word: word, Description: description})
	}

	if cmd.Wait() != nil {
		return nil
	}

	return found
}
