package session

import (
	"bufio"
	"context"
	"strconv"
	"strings"

	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/sessionid"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/system/promptlock"
)

// sessionNameFlag is the value of --name.
type sessionNameFlag struct {
	value string
	set   bool
}

func (n *sessionNameFlag) flag(usage string) command.Flag {
	return command.String(&n.value, "name", "", usage).TrackSet(&n.set)
}

func (n sessionNameFlag) check() error {
	if err := wire.CheckSessionName(n.value); err != nil && n.set {
		return fault.Usagef("--name: %s", err)
	}
	return nil
}

// latestSession returns the user's running session with this name, or else the last one that has ended, or nil.
func (n sessionNameFlag) latestSession(ctx context.Context, agent *reach.Agent) (*wire.Session, error) {
	if !n.set {
		return nil, nil
	}
	found, err := fetchMatchingSessions(ctx, agent, n.value)
	if err != nil || len(found) == 0 {
		return nil, err
	}
	return &found[0], nil
}

func errNameTaken(agent *reach.Agent, running *wire.Session) error {
	where := "outside a workspace"
	if running.Workspace != "" {
		where = "in the workspace " + running.Workspace
	}
	return fault.New(fault.Refused, wire.CodeExists, "your session %s is already running %s; nothing was started", running.Name, where).
		WithHint("choose another name, or attach to it: %s", command.Quote("fleet", "attach", agent.MachineCall.DisplayName(), running.Name))
}

// checkSessionArg refuses an argument that cannot name a session.
func checkSessionArg(word string) error {
	if !sessionid.IsPrefix(word) && wire.CheckSessionName(word) != nil {
		return fault.Usagef("%q is neither a session name nor a session ID such as s_a2b3c4d5e6", word).
			WithHint("fleet sessions lists the sessions of a machine")
	}
	return nil
}

// findSession resolves a SESSION argument, which can be missing.
func findSession(ctx context.Context, agent *reach.Agent, word string) (*wire.Session, error) {
	if wire.IsSessionID(word) {
		return agent.Session(ctx, word)
	}

	found, err := fetchMatchingSessions(ctx, agent, word)
	machine := agent.MachineCall.DisplayName()
	list := command.Quote("fleet", "sessions", machine)
	switch {
	case err != nil:
		return nil, err
	case len(found) == 1:
		return &found[0], nil
	case len(found) == 0 && word == "":
		return nil, fault.New(fault.NotFound, wire.CodeNotFound, "you have no running session on %s", machine).WithHint("%s", list)
	case len(found) == 0:
		return nil, fault.New(fault.NotFound, wire.CodeNotFound, "you have no session %q on %s", word, machine).WithHint("%s", list)
	case word != "":
		return nil, fault.Usagef("%d sessions have IDs that begin with %s", len(found), word).WithHint("%s --full", list)
	case !agent.MachineCall.Interactive():
		return nil, fault.Usagef("you have %d running sessions on %s; specify one", len(found), machine).WithHint("%s --running", list)
	}

	return promptForSession(ctx, agent.MachineCall.Call.Call, found)
}

func fetchMatchingSessions(ctx context.Context, agent *reach.Agent, word string) ([]wire.Session, error) {
	list, err := agent.Sessions(ctx)
	if err != nil {
		return nil, err
	}
	return matchingSessions(list.Sessions, word), nil
}

// matchingSessions returns the sessions that a word can mean. `all` has the newest first. The start of an ID matches anybody's
// session. A name means the person's running session, or else the latest. No word means all running sessions of the person.
func matchingSessions(all []wire.Session, word string) (found []wire.Session) {
	for _, s := range all {
		switch {
		case sessionid.IsPrefix(word) && strings.HasPrefix(s.ID, word):
			found = append(found, s)
		case !s.OwnedByCaller, s.HangUpOnDisconnect:
		case word == "" && !sessionEnded(s):
			found = append(found, s)
		case word != "" && s.Name == word:
			if found == nil || !sessionEnded(s) {
				found = []wire.Session{s}
			}
		}
	}

	return found
}

// promptForSession asks the person. The answer is a row's number, a name, or the start of an ID.
func promptForSession(ctx context.Context, c *command.Call, running []wire.Session) (*wire.Session, error) {
	release, err := promptlock.Acquire(ctx, c.Stdin)
	if err != nil {
		return nil, err
	}
	defer release()

	table := compactGrid("#")
	for i, s := range running {
		table.Add(append(termtable.PlainCells(strconv.Itoa(i+1)), compactCells(s)...)...)
	}

	out := termtable.ScreenOf(c)
	out.W = c.Stderr.Raw()
	if err := table.Write(out); err != nil {
		return nil, err
	}

	c.Stderr.WithoutJSON().Printf("Which session? [1-%d] ", len(running))
	line, _ := bufio.NewReader(c.InterruptibleStdin()).ReadString('\n') // Ctrl-D is an empty answer
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	answer := strings.TrimSpace(line)
	if n, err := strconv.Atoi(answer); err == nil && n >= 1 && n <= len(running) {
		return &running[n-1], nil
	}

	if found := matchingSessions(running, answer); len(found) == 1 {
		return &found[0], nil
	}

	return nil, fault.Usagef("%q is not one of these sessions", answer)
}
