package workspace

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/textfile"
)

type createOptions struct {
	machine, name                string
	repos                        []string
	branch, baseRef              string
	baseSet                      bool
	prepareScript, cleanupScript pathFlag
	boundDirs                    []string
	rootDir, shell               pathFlag
	timeout                      time.Duration
	variables                    reach.EnvFlags
	sshAgent                     reach.SSHAgentFlag
}

// pathFlag is the value of a flag that must not be empty if it is set.
type pathFlag struct {
	path  string
	isSet bool
}

func (p *pathFlag) flag(name, usage string) command.Flag {
	return command.String(&p.path, name, "", usage).TrackSet(&p.isSet)
}

func (p pathFlag) isSetButEmpty() bool { return p.isSet && p.path == "" }

func createCommand(via reach.Reach) *command.Command {
	var opts createOptions
	return &command.Command{
		Name:      "create",
		ArgsUsage: "MACHINE NAME",
		Summary:   "create a workspace and its checkouts",
		Help: `The first repository is checked out in the workspace directory itself. Each additional
repository gets a subdirectory named after it, or NAME-BRANCH if the same repository is given
more than once. Submodules are cloned too.

After #, specify a branch, a tag, a commit or a ref such as pull/7/head. If the branch does not
exist, fleet creates it and tells you. For a private repository, add -A.

If the workspace already exists with the same repositories and directories, fleet creates
whatever is missing and replaces the scripts.

The prepare script runs before each command, so it must be safe to repeat. The cleanup script
runs when the workspace is removed. Both run in the workspace, with the variables
FLEET_WORKSPACE, FLEET_WORKSPACE_PATH, FLEET_REPO and FLEET_BRANCH. A #! line chooses a script's
interpreter. git and any tools that the scripts use must be installed on the machine.`,
		MinArgs: 2, MaxArgs: 2,
		Positional: []*string{&opts.machine, &opts.name},
		Flags: command.JSONFlags(false).With(
			command.Strings(&opts.repos, "repo", "check out `URL[#BRANCH]`; may be given more than once"),
			command.String(&opts.branch, "branch", "", "`BRANCH` for repositories without #BRANCH"),
			command.String(&opts.baseRef, "base", "", "start a new branch at `REF`, which must exist (default: the default branch)").TrackSet(&opts.baseSet),
			opts.prepareScript.flag("prepare", "local script `FILE` to run before each command, or - for standard input"),
			opts.cleanupScript.flag("cleanup", "local script `FILE` to run when the workspace is removed"),
			command.Strings(&opts.boundDirs, "bind", "add the existing `DIR` on the machine to the workspace; may be given more than once"),
			opts.rootDir.flag("root", "create the workspace in `DIR` on the machine"),
			opts.shell.flag("shell", "run the scripts with the shell at `PATH`, instead of their #! line or the account's shell"),
			command.Duration(&opts.timeout, "timeout", 0, "stop a script after `D` (default 10m)"),
			envFileFlag(&opts.variables),
			opts.sshAgent.Flag(sshAgentUsage),
		),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runCreate(ctx, c, via, opts) }),
	}
}

func (opts *createOptions) check() error {
	if err := checkWorkspaceName(opts.name); err != nil {
		return err
	}

	switch {
	case opts.baseSet && opts.baseRef == "":
		return fault.Usagef("--base is empty")
	case opts.rootDir.isSetButEmpty():
		return fault.Usagef("--root is empty")
	case opts.shell.isSetButEmpty():
		return fault.Usagef("--shell is empty")
	case opts.prepareScript.isSetButEmpty():
		return fault.Usagef("--prepare is empty")
	case opts.cleanupScript.isSetButEmpty():
		return fault.Usagef("--cleanup is empty")
	case slices.Contains(opts.boundDirs, ""):
		return fault.Usagef("--bind is empty")
	case slices.Contains(opts.variables.Files, ""):
		return fault.Usagef("--env-file is empty")
	case opts.prepareScript.path == "-" && opts.variables.ReadsStdin():
		return fault.Usagef("--prepare - and --env-file - cannot both read standard input")
	}

	return nil
}

func runCreate(ctx context.Context, c *factory.Call, via reach.Reach, opts createOptions) error {
	if err := opts.check(); err != nil {
		return err
	}

	request, err := workspaceRequest(c.Call, opts)
	if err != nil {
		return err
	}

	agent, err := via.OpenAgent(ctx, c, opts.machine)
	if err != nil {
		return err
	}
	defer agent.Close()

	stopSSHAgent, err := agent.ForwardSSHAgent(ctx, opts.sshAgent, wire.NewSessionID(), request.GitEnv)
	if err != nil {
		return err
	}
	defer stopSSHAgent()

	request.RepoHostKeys = repoKeysFromKnownHosts(ctx, c.Getenv("HOME"), request.Repos)
	workspace, err := agent.CreateWorkspace(ctx, *request)
	if err != nil {
		return err
	}

	for i, note := range workspace.CheckoutNotes {
		workspace.CheckoutNotes[i] = fault.FillMachineName(note, agent.QuotedMachineName)
	}

	if c.WantsJSON() {
		return c.PrintJSON(agent.MachineCall.WithIDAndName(workspace))
	}

	for _, note := range workspace.CheckoutNotes {
		c.Notef("%s: %s", agent.MachineCall.DisplayName(), command.Paragraph{Text: note, Indent: "  "})
	}

	_, err = c.Stdout.Println(workspace.Path)
	return err
}

// workspaceRequest reads the local files that the options name, and builds the request.
func workspaceRequest(c *command.Call, opts createOptions) (*wire.WorkspaceRequest, error) {
	req := &wire.WorkspaceRequest{
		Name:           opts.name,
		RootDir:        opts.rootDir.path,
		BaseRef:        opts.baseRef,
		BindDirs:       opts.boundDirs,
		ScriptShell:    opts.shell.path,
		ScriptTimeoutS: opts.timeout.Seconds(),
	}

	var err error
	if req.GitEnv, err = readScriptVariables(c, opts.variables); err != nil {
		return nil, err
	}

	if req.PrepareScript, err = readScript(c, "prepare", opts.prepareScript.path); err != nil {
		return nil, err
	}
	if req.CleanupScript, err = readScript(c, "cleanup", opts.cleanupScript.path); err != nil {
		return nil, err
	}
	if req.Repos, err = parseRepoArgs(opts.repos, opts.branch); err != nil {
		return nil, err
	}

	if req.BaseRef != "" && !slices.ContainsFunc(req.Repos, func(r wire.WorkspaceRepo) bool { return r.Branch != "" }) {
		return nil, fault.Usagef("--base needs --repo, and the name of the new branch in --branch")
	}

	return req, nil
}

// maxScriptBytes is the maximum size of a prepare or cleanup script, in bytes.
const maxScriptBytes = 1 << 20

// readScript reads the script that a flag names. Only the flag "prepare" accepts "-" for standard input.
func readScript(c *command.Call, flag, name string) (string, error) {
	if name == "" {
		return "", nil
	}

	r := c.InterruptibleStdin()
	if name != "-" || flag != "prepare" {
		f, err := textfile.OpenInterruptible(name)
		if err != nil {
			return "", fault.Of(fmt.Errorf("cannot read the %s script: %w", flag, err)).
				WithHint("--%s takes a file on this workstation, which can call a script in the repository", flag)
		}
		defer f.Close()
		r = f
	}

	b, err := io.ReadAll(io.LimitReader(r, maxScriptBytes+1))
	switch {
	case err != nil:
		return "", fmt.Errorf("cannot read the %s script: %w", flag, err)
	case len(b) > maxScriptBytes:
		return "", fault.Usagef("%s: the script is larger than %d bytes", name, maxScriptBytes)
	}

	text := string(textfile.Decode(b))
	if text == "" {
		return "", fault.Usagef("%s: the script is empty", name)
	}

	for i, line := range strings.Split(text, "\n") {
		if textfile.CheckEncoding(line) != nil && !strings.HasPrefix(strings.TrimSpace(line), "#") {
			c.Notef("line %d of the %s script %s", i+1, flag, notUTF8Warning)
			break
		}
	}

	return text, nil
}

// parseRepoArgs parses URL[#BRANCH] arguments. The first repository is checked out in the workspace itself.
// Each additional repository goes into a subdirectory named after it.
func parseRepoArgs(words []string, branch string) ([]wire.WorkspaceRepo, error) {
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

		repo := wire.WorkspaceRepo{URL: u, Branch: b}
		err := repo.Check()
		if errors.Is(err, wire.ErrRepoSecret) {
			return nil, fault.Usagef("--repo: %s", err).WithHint("%s", wire.RepoSecretHint)
		}
		if err != nil {
			return nil, fault.Usagef("--repo: %s", err)
		}

		repos = append(repos, repo)
		times[cloneDirName(u)]++
	}

	taken := map[string]bool{}
	for i := range repos {
		if i == 0 {
			continue
		}

		r := &repos[i]
		r.Dir = cloneDirName(r.URL)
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

// cloneDirName returns the directory name that git clone uses.
func cloneDirName(url string) string {
	url = strings.TrimRight(url, "/")
	url = strings.TrimSuffix(url, "/.git")
	if i := strings.LastIndexByte(url, ':'); i > strings.LastIndexByte(url, '/') {
		url = url[i+1:]
	}
	return strings.TrimSuffix(path.Base(url), ".git")
}
