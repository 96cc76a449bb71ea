package agentcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/textfile"
	"fleet.example/fleet/core/wire"
)

// maxScript is the maximum size of a prepare or cleanup script, in bytes.
const maxScript = 1 << 20

func workspaceCommand(via reach.Reach) *command.Command {
	envFile := command.Strings(nil, "env-file", reach.EnvFileUsage+"; the variables are passed to the scripts and to git, but are not stored").KeepSpace()
	return &command.Command{Name: "workspace", Summary: "manage directories with checkouts and scripts",
		Help: "fleet exec -w runs a command in a workspace. Before that, the machine checks that every checkout exists and has the " +
			"right origin, and runs the prepare script. If one of these fails, the command does not start. fleet never resets " +
			"the files in a checkout.",
		Sub: []*command.Command{
			{Name: "create", Args: "MACHINE NAME", Summary: "create a workspace and its checkouts", Min: 2, Max: 2,
				Help: `The first repository is checked out in the workspace itself. Each other one gets a directory with its name,
or NAME-BRANCH if the same repository is given more than once. fleet creates a branch that the repository does
not have.

If the workspace exists with the same repositories and directories, fleet creates what is missing in it and
replaces its scripts.

The prepare script runs before each command, so it must be safe to repeat. The cleanup script runs when the
workspace is removed. Both run in the workspace, with the variables FLEET_WORKSPACE, FLEET_WORKSPACE_PATH,
FLEET_REPO and FLEET_BRANCH. git and all tools for the scripts must be installed on the machine.`,
				Flags: append(command.JSONFlags(false),
					command.Strings(nil, "repo", "check out `URL[#BRANCH]`; may be given more than once"),
					command.String(nil, "branch", "", "`BRANCH` for repositories without #BRANCH"),
					command.String(nil, "prepare", "", "script `FILE` to run before each command, or - for standard input"),
					command.String(nil, "cleanup", "", "script `FILE` to run when the workspace is removed"),
					command.Strings(nil, "bind", "add the existing `DIR` on the machine to the workspace; may be given more than once"),
					command.String(nil, "root", "", "create the workspace in `DIR` on the machine"),
					command.String(nil, "shell", "", "run the scripts with the shell at `PATH`, instead of the account's shell"),
					command.Duration(nil, "timeout", 0, "stop a script after `D` (default 10m)"), envFile),
				Run: func(ctx context.Context, c *command.Call) error {
					req, err := workspaceRequest(c)
					if err != nil {
						return err
					}
					return reach.WithAgent(ctx, c, via, func(_ *fanout.One, _ reach.Target, a *agentclient.Client) error {
						w, err := a.CreateWorkspace(ctx, *req)
						return c.Show(w, err, func() error {
							_, err := c.Stdout.Println(w.Path)
							return err
						})
					})
				}},
			workspaceListCommand(via),
			{Name: "show", Args: "MACHINE NAME", Summary: "show a workspace", Min: 2, Max: 2, Flags: command.JSONFlags(false),
				Run: func(ctx context.Context, c *command.Call) error {
					if err := wire.CheckWorkspaceName(c.Arg(1)); err != nil {
						return fault.Usagef("%s", err)
					}
					return reach.WithAgent(ctx, c, via, func(_ *fanout.One, _ reach.Target, a *agentclient.Client) error {
						w, err := a.Workspace(ctx, c.Arg(1))
						return c.Show(w, err, func() error { return showWorkspace(c, w) })
					})
				}},
			{Name: "rm", Args: "MACHINE NAME", Summary: "run the cleanup script, and delete a workspace with all its files", Min: 2, Max: 2,
				Help:  "A workspace cannot be removed while a session runs in it. The output of ended sessions is deleted too. If the cleanup script fails, fleet reports that and deletes the workspace anyway.",
				Flags: append(command.JSONFlags(false), envFile),
				Run: func(ctx context.Context, c *command.Call) error {
					if err := wire.CheckWorkspaceName(c.Arg(1)); err != nil {
						return fault.Usagef("%s", err)
					}
					env, err := envOf(c)
					if err != nil {
						return err
					}
					return reach.WithAgent(ctx, c, via, func(_ *fanout.One, _ reach.Target, a *agentclient.Client) error {
						done, err := a.RemoveWorkspace(ctx, c.Arg(1), wire.WorkspaceRemoval{Env: env})
						if err != nil {
							return err
						}
						if done.Cleanup != "" && !c.WantsJSON() {
							c.Notef("fleet: the cleanup script failed: %s", command.Paragraph{Text: done.Cleanup + "\n" + strings.TrimSpace(done.Tail), Indent: "  "})
						}
						if c.WantsJSON() {
							return c.Print(done)
						}
						return nil
					})
				}},
		}}
}

func envOf(c *command.Call) (map[string]string, error) {
	env := map[string]string{}
	if err := reach.ReadEnvFiles(c, env); err != nil {
		return nil, err
	}
	for _, value := range env {
		if textfile.Check(value) != nil {
			c.Notef("a value in --env-file %s", notUTF8)
			break
		}
	}
	return env, nil
}

// notUTF8 is the shared ending of the warnings about invalid UTF-8 in a script or a variable. Workspace
// requests can carry only UTF-8.
const notUTF8 = "is not UTF-8 text, so each invalid byte is sent to the machine as the replacement character U+FFFD; save the file as UTF-8"

func workspaceRequest(c *command.Call) (*wire.WorkspaceRequest, error) {
	if err := wire.CheckWorkspaceName(c.Arg(1)); err != nil {
		return nil, fault.Usagef("%s", err)
	}
	for _, flag := range []string{"root", "shell", "prepare", "cleanup"} {
		if c.IsSet(flag) && c.String(flag) == "" {
			return nil, fault.Usagef("--%s is empty", flag)
		}
	}
	for _, flag := range []string{"bind", "env-file"} {
		if slices.Contains(c.StringSlice(flag), "") {
			return nil, fault.Usagef("--%s is empty", flag)
		}
	}
	if c.String("prepare") == "-" && slices.Contains(c.StringSlice("env-file"), "-") {
		return nil, fault.Usagef("--prepare - and --env-file - cannot both read standard input")
	}
	req := &wire.WorkspaceRequest{Name: c.Arg(1), Root: c.String("root"), Binds: c.StringSlice("bind"), Shell: c.String("shell"), TimeoutS: c.Span("timeout").Seconds()}
	var err error
	if req.Env, err = envOf(c); err != nil {
		return nil, err
	}
	if req.Prepare, err = script(c, "prepare"); err != nil {
		return nil, err
	}
	if req.Cleanup, err = script(c, "cleanup"); err != nil {
		return nil, err
	}
	req.Repos, err = workspaceRepos(c.StringSlice("repo"), c.String("branch"))
	return req, err
}

// script reads a script from the file named by the given flag.
func script(c *command.Call, flag string) (string, error) {
	name := c.String(flag)
	if name == "" {
		return "", nil
	}
	r := c.Input()
	if name != "-" || flag != "prepare" {
		f, err := textfile.Open(name)
		if err != nil {
			return "", fmt.Errorf("cannot read the %s script: %w", flag, err)
		}
		defer f.Close()
		r = f
	}
	b, err := io.ReadAll(io.LimitReader(r, maxScript+1))
	switch {
	case err != nil:
		return "", fmt.Errorf("cannot read the %s script: %w", flag, err)
	case len(b) > maxScript:
		return "", fault.Usagef("%s: the script is larger than %d bytes", name, maxScript)
	}
	text := string(textfile.Decode(b))
	if text == "" {
		return "", fault.Usagef("%s: the script is empty", name)
	}
	for i, line := range strings.Split(text, "\n") {
		if textfile.Check(line) != nil && !strings.HasPrefix(strings.TrimSpace(line), "#") {
			c.Notef("line %d of the %s script %s", i+1, flag, notUTF8)
			break
		}
	}
	return text, nil
}

// workspaceRepos parses URL[#BRANCH] arguments. The first repository is checked out in the workspace itself.
// Each additional repository goes into a subdirectory named after it.
func workspaceRepos(words []string, branch string) ([]wire.WorkspaceRepo, error) {
	if branch != "" && len(words) == 0 {
		return nil, fault.Usagef("--branch needs --repo")
	}
	var repos []wire.WorkspaceRepo
	times := map[string]int{}
	for _, w := range words {
		u, b, _ := strings.Cut(w, "#")
		if b == "" {
			b = branch
		}
		if u == "" {
			return nil, fault.Usagef("--repo must be URL[#BRANCH]")
		}
		if err := (wire.WorkspaceRepo{URL: u, Branch: b}).Check(); errors.Is(err, wire.ErrRepoSecret) {
			return nil, fault.Usagef("--repo: %s", err).WithHint("%s", wire.RepoSecretHint)
		} else if err != nil {
			return nil, fault.Usagef("--repo: %s", err)
		}
		repos = append(repos, wire.WorkspaceRepo{URL: u, Branch: b})
		times[repoName(u)]++
	}
	taken := map[string]bool{}
	for i := range repos {
		if i == 0 {
			continue
		}
		r := &repos[i]
		r.Dir = repoName(r.URL)
		if times[r.Dir] > 1 && r.Branch != "" {
			r.Dir += "-" + strings.ReplaceAll(r.Branch, "/", "-")
		}
		if r.Dir == "" {
			return nil, fault.Usagef("--repo: cannot derive a directory name from %q", r.URL)
		}
		if taken[r.Dir] {
			return nil, fault.Usagef("two repositories would use the directory %q", r.Dir).WithHint("give each of them a different #BRANCH")
		}
		taken[r.Dir] = true
	}
	return repos, nil
}

// repoName returns the directory name that git clone uses.
func repoName(url string) string {
	url = strings.TrimRight(url, "/")
	url = strings.TrimSuffix(url, "/.git")
	if i := strings.LastIndexByte(url, ':'); i > strings.LastIndexByte(url, '/') {
		url = url[i+1:]
	}
	return strings.TrimSuffix(path.Base(url), ".git")
}

func showWorkspace(c *command.Call, w *wire.Workspace) error {
	yes := map[bool]string{true: "yes", false: "no"}
	rows := [][2]string{{"workspace", w.Name}, {"path", w.Path}}
	for _, r := range w.Repos {
		text := r.URL
		if r.Branch != "" {
			text += " #" + r.Branch
		}
		if r.Dir != "" {
			text += " at " + r.Dir
		}
		rows = append(rows, [2]string{"repository", text})
	}
	for _, b := range w.Binds {
		rows = append(rows, [2]string{"bound", b})
	}
	rows = append(rows, [2]string{"shell", w.Shell}, [2]string{"prepare", yes[w.Prepare]}, [2]string{"cleanup", yes[w.Cleanup]},
		[2]string{"sessions", fmt.Sprint(w.Sessions)}, [2]string{"created", w.CreatedAt.Local().Format("2006-01-02 15:04:05")})
	if w.Removing {
		rows = append(rows, [2]string{"removing", "not finished; run fleet workspace rm again"})
	}
	for _, r := range rows {
		if _, err := c.Stdout.Printf("%-12s %s\n", r[0], r[1]); err != nil {
			return err
		}
	}
	return nil
}
