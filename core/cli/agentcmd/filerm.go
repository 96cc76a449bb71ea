package agentcmd

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

type fileRmOptions struct {
	path      remotePath
	recursive bool
	match     matchFlag
}

func fileRmCommand(via reach.Reach) *command.Command {
	var opts fileRmOptions
	return &command.Command{
		Name:    "rm",
		Args:    "MACHINE:PATH",
		Summary: "remove a file, a link or an empty directory",
		Min:     1, Max: 1,
		Positional: []*string{&opts.path.word},
		Flags: command.Flags{
			command.Bool(&opts.recursive, "r", "remove a directory with all its contents").Alias("recursive"),
			opts.match.flag(),
			opts.path.workspace.flag(),
		},
		Run: func(ctx context.Context, c *command.Call) error { return runFileRm(ctx, c, via, opts) },
	}
}

func (opts *fileRmOptions) check(c *command.Call) error {
	return cmp.Or(opts.path.check(false), opts.match.check(), opts.path.checkNamesFile(c))
}

func runFileRm(ctx context.Context, c *command.Call, via reach.Reach, opts fileRmOptions) error {
	if err := opts.check(c); err != nil {
		return err
	}
	agent, path, err := opts.path.open(ctx, c, via)
	if err != nil {
		return err
	}
	defer agent.Close()
	err = agent.Remove(ctx, path, opts.match.etag, opts.recursive)
	if f := fault.Of(err); f != nil && f.Code == wire.CodeNotEmpty {
		args := []string{opts.path.word}
		if workspace := opts.path.workspace; workspace.set {
			args = []string{"-w", workspace.name, opts.path.word}
		}
		return f.WithHint("to remove the directory with all its contents, run: fleet file rm -r %s", command.Quote(args...))
	}
	return err
}
