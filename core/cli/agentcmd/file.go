package agentcmd

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/printable"
	"fleet.example/fleet/core/wire"
)

func fileCommand(via reach.Reach) *command.Command {
	match := command.String(nil, "if-match", "", "only if the file still has this `ETAG`, which ls and write print with --json; * matches any existing file")
	group := &command.Command{Name: "file", Summary: "read and write the files of a machine",
		Help: "A relative path starts in the account's home directory, as does a path that begins with ~/. With -w, a relative path starts in the workspace. " +
			"A file is written completely or not at " +
			"all: after an interruption or on a full disk, it keeps its old content.",
		Sub: []*command.Command{
			{Name: "ls", Mux: command.Mux{Begins: command.BeginsWithOutput},
				Args: "MACHINE:[PATH]", Summary: "list a directory, or show the attributes of a file", Min: 1, Max: 1,
				Help:  "With --jsonl, or with " + strconv.Itoa(sortAtMost) + " entries or more, the list is not sorted.",
				Flags: append(command.JSONFlags(true), command.Bool(nil, "d", "show the attributes of a directory, not its entries").Alias("directory")),
				Run:   onPath(via, nil, fileLs)},
			{Name: "cat", Mux: command.Mux{Begins: command.BeginsOnSuccess}, // fleet-front prints a large file, because it can resume
				Args: "MACHINE:PATH", Summary: "print a file", Min: 1, Max: 1,
				Help: "After a lost connection, fleet connects again and continues. It fails if the file changes while it is read.",
				Flags: command.Flags{
					command.Int[int64](nil, "from", 0, "start at byte `N`"),
					command.Int[int64](nil, "bytes", -1, "print at most `N` bytes"),
				},
				Run: onPath(via, checkCat, fileCat)},
			{Name: "write", Args: "MACHINE:PATH", Summary: "write standard input to a file", Min: 1, Max: 1,
				Help: "An existing file keeps its mode, owner and attributes. If PATH is a symbolic link, its target is written. " +
					"With --on-conflict merge-json, the input's top-level JSON keys are added to the file; a key that already exists gets the new value. If the input or the file " +
					"is not a JSON object, nothing changes.",
				Flags: append(command.JSONFlags(false),
					command.String(nil, "mode", "", "set the octal `MODE`"),
					command.Choice(nil, "on-conflict", wire.ConflictReplace, "`WHAT` to do if the file exists: replace, merge-json or fail", wire.ConflictReplace, wire.ConflictMergeJSON, wire.ConflictFail), match),
				Run: onPath(via, checkWrite, fileWrite)},
			{Name: "rm", Args: "MACHINE:PATH", Summary: "remove a file, a link or an empty directory", Min: 1, Max: 1,
				Flags: command.Flags{command.Bool(nil, "r", "remove a directory with all its contents").Alias("recursive"), match},
				Run:   onPath(via, checkMatch, fileRm)},
			fileWatchCommand(via),
		}}
	for _, cmd := range group.Sub {
		cmd.Flags = append(cmd.Flags, workspacePathFlag())
	}
	return group
}

// fileDeed is the action that a fleet file subcommand performs on a remote path.
type fileDeed func(ctx context.Context, c *command.Call, m fanout.Machine, a *agentclient.Client, path string) error

// onPath builds the Run function for a command that takes MACHINE:PATH. check() runs before fleet connects.
func onPath(via reach.Reach, check func(c *command.Call, path string) error, do fileDeed) func(context.Context, *command.Call) error {
	return func(ctx context.Context, c *command.Call) error {
		machine, path, ok := strings.Cut(c.Arg(0), ":")
		if !ok || machine == "" {
			word := strings.Trim(c.Arg(0), ":")
			f := fault.Usagef("%q is not MACHINE:PATH", c.Arg(0))
			if check == nil { // commands without check() accept an empty PATH
				return f.WithHint("for the home directory on the machine, add a colon after the machine's name (%s:)", printable.Line(word))
			}
			return f.WithHint("write MACHINE:PATH, such as %s", command.Quote("box:"+word))
		}
		if err := cmp.Or(fanout.CheckWord(machine), checkWorkspaceFlag(c)); err != nil {
			return err
		}
		if check != nil {
			if err := check(c, path); err != nil {
				return err
			}
		}
		m, err := via.Find(ctx, c, machine)
		if err != nil {
			return err
		}
		return reach.WithAgentOf(ctx, fanout.Alone(c, m), via, func(_ *fanout.One, _ reach.Target, a *agentclient.Client) error {
			path, err := inWorkspace(ctx, c, a, path)
			if err != nil {
				return err
			}
			return do(ctx, c, m, a, path)
		})
	}
}

// listAtMost is the maximum number of directory entries that --json can list. They are all held in memory.
const listAtMost = 1 << 20

// sortAtMost limits how many directory entries are sorted. A longer listing is printed unsorted as it arrives.
const sortAtMost = 20_000

// listBytes and sortBytes limit the memory, in bytes, for a --json listing and for a sorted listing. Limiting
// the number of entries is not enough, because a compromised machine can send very long names.
const (
	listBytes = 512 << 20
	sortBytes = 64 << 20
)

func fileLs(ctx context.Context, c *command.Call, m fanout.Machine, a *agentclient.Client, path string) error {
	i, err := a.Stat(ctx, path, !c.Bool("d"))
	if err != nil {
		return err
	}
	if c.Bool("d") || i.Type != wire.FileDirectory {
		if c.WantsJSON() {
			return c.Print(i)
		}
		return printFiles(c, []wire.FileInfo{*i})
	}
	all, sorted, memory := []wire.FileInfo{}, true, 0
	err = a.List(ctx, path, func(i wire.FileInfo) error {
		if c.JSONLines {
			i.Schema = wire.SchemaFile
			return c.Print(i)
		}
		all = append(all, i)
		memory += 256 + len(i.Schema) + len(i.Name) + len(i.Path) + len(i.Type) + len(i.Mode) + len(i.Target) + len(i.ETag) + len(i.User) + len(i.Group)
		if len(all) > listAtMost || memory > listBytes {
			return fault.New(fault.Failure, wire.CodeTooLarge, "the directory has more than %d entries, or its listing is too large", listAtMost).WithHint("use --jsonl")
		}
		if c.JSON || len(all) < sortAtMost && memory < sortBytes {
			return nil
		}
		held := all
		all, sorted, memory = nil, false, 0
		return printFiles(c, held)
	})
	if err != nil || c.JSONLines {
		return err
	}
	if sorted {
		slices.SortFunc(all, func(a, b wire.FileInfo) int { return strings.Compare(string(a.Name), string(b.Name)) })
	}
	if c.JSON {
		return c.Print(wire.Files{Schema: wire.SchemaFiles, Machine: m.ID, Path: i.Path, Files: all})
	}
	return printFiles(c, all)
}

func printFiles(c *command.Call, list []wire.FileInfo) error {
	if len(list) == 0 {
		return nil
	}
	g := &view.Grid{Head: []string{"MODE", "OWNER", "SIZE", "MODIFIED", "NAME"}, Flex: []int{4}}
	for _, i := range list {
		name := string(i.Name)
		sh := view.Plain
		switch i.Type {
		case wire.FileDirectory:
			name += "/"
		case wire.FileSymlink:
			name += " -> " + string(i.Target)
		case wire.FileRegular:
		default:
			sh = view.Warning
			name += " (" + i.Type + ")"
		}
		owner := cmp.Or(i.User, strconv.Itoa(i.UID)) + ":" + cmp.Or(i.Group, strconv.Itoa(i.GID))
		g.Add(view.Cell{Text: i.Mode}, view.Cell{Text: command.Fit(owner, 65)}, view.Cell{Text: strconv.FormatInt(i.Size, 10)},
			view.Cell{Text: i.ModifiedAt.Local().Format(time.DateTime)}, view.Cell{Text: name, Shade: sh})
	}
	return g.Write(view.ScreenOf(c))
}

// namesFile rejects an empty path, which would refer to the home directory instead of a file.
func namesFile(c *command.Call, path string) error {
	if path == "" {
		return fault.Usagef("%q: PATH is missing", c.Arg(0)).WithHint("usage: %s", c.Usage)
	}
	return nil
}

func checkCat(c *command.Call, path string) error {
	for _, name := range []string{"from", "bytes"} {
		if n := c.Int64(name); n < 0 && c.IsSet(name) {
			return fault.Usagef("--%s must be at least 0, not %d", name, n)
		}
	}
	return namesFile(c, path)
}

func checkWrite(c *command.Call, path string) error {
	if n, err := strconv.ParseUint(c.String("mode"), 8, 16); c.IsSet("mode") && (err != nil || n > 0o7777) {
		return fault.Usagef("--mode must be an octal mode such as 0644, not %q", c.String("mode"))
	}
	return checkMatch(c, path)
}

// checkMatch rejects an empty --if-match, which a script might pass after failing to get an ETag. Without this
// check, fleet would change the file unconditionally.
func checkMatch(c *command.Call, path string) error {
	if c.IsSet("if-match") && c.String("if-match") == "" {
		return fault.Usagef("--if-match is empty")
	}
	return namesFile(c, path)
}

func fileCat(ctx context.Context, c *command.Call, _ fanout.Machine, a *agentclient.Client, path string) error {
	_, err := a.Read(ctx, path, c.Int64("from"), c.Int64("bytes"), c.Stdout.Raw())
	if errors.Is(err, syscall.EPIPE) {
		return &command.Exit{Status: 128 + int(syscall.SIGPIPE)}
	}
	return err
}

func fileWrite(ctx context.Context, c *command.Call, _ fanout.Machine, a *agentclient.Client, path string) error {
	i, err := a.Write(ctx, path, agentclient.Put{Mode: c.String("mode"), OnConflict: c.String("on-conflict"), Match: c.String("if-match")}, c.Input())
	return c.Show(i, err, nil)
}

func fileRm(ctx context.Context, c *command.Call, _ fanout.Machine, a *agentclient.Client, path string) error {
	err := a.Remove(ctx, path, c.String("if-match"), c.Bool("r"))
	if f := fault.Of(err); err != nil && f.Code == wire.CodeNotEmpty {
		args := c.Args
		if c.IsSet("w") {
			args = []string{"-w", c.String("w"), c.Arg(0)}
		}
		return f.WithHint("to remove the directory with all its contents, run: fleet file rm -r %s", command.Quote(args...))
	}
	return err
}
