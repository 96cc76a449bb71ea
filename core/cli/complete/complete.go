package complete

import (
	"context"
	"os"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/file"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
)

// This file provides shell completion for values that are stored at the plane or on this workstation. The
// placeholder in the help text, such as MACHINE, determines where to look. A failed lookup silently returns no
// candidates, because an error message would disrupt the line being typed.

// Candidates returns the candidates for the word that is being typed. "files" is true if the shell should offer local
// files too.
func Candidates(ctx context.Context, call *command.Call, s command.CompletionSlot) (found []command.Candidate, files bool) {
	c := factory.CallOf(call)
	argument := s.Flag == ""
	switch {
	case s.Flag == "selector", s.Flag == "label", argument && s.Command == "label" && hasMachineSelection(c.Call):
		return completeLabels(ctx, c, s.TypedPrefix), false
	case argument && s.Command == "cp":
		return completeCopyArg(ctx, c, s.TypedPrefix)
	case s.PlaceholderIncludesAny("MACHINE:PATH"):
		return completeMachineAndPath(ctx, c, s.TypedPrefix), false
	case s.PlaceholderIncludesAny("MACHINE", "MACHINES", "USER@MACHINE"):
		return slices.DeleteFunc(completeMachines(ctx, c, s.TypedPrefix, ""), func(m command.Candidate) bool { return slices.Contains(c.Args, m.Word) }), false
	case s.PlaceholderIncludesAny("ORDER"), s.Flag == "batch":
		return completeBatchIDs(ctx, c), false
	case s.PlaceholderIncludesAny("PERSON"), s.PlaceholderIncludesAny("NAME") && takesPersonName(s.Command):
		return completePeople(ctx, c), false
	case s.PlaceholderIncludesAny("FINGERPRINT") && s.Flag != "team-admin":
		return completeKeyFingerprints(ctx, c, s.Command), false
	case s.PlaceholderIncludesAny("SESSION"):
		return completeSessions(ctx, c), false
	case s.PlaceholderIncludesAny("WORKSPACE"), s.PlaceholderIncludesAny("NAME") && strings.HasPrefix(s.Command, "workspace "):
		return completeWorkspaces(ctx, c), false
	case slices.Contains([]string{"dir", "root", "bind"}, s.Flag): // remote directories, so local paths would be wrong
		paths := completePathsOnMachine(ctx, c, c.Arg(0), "", s.TypedPrefix)
		return slices.DeleteFunc(paths, func(p command.Candidate) bool { return !strings.HasSuffix(p.Word, "/") }), false
	case s.PlaceholderIncludesAny("HOST"):
		for _, l := range reach.StoredLinks(c) {
			found = append(found, command.Candidate{Word: l.Host, Description: l.MachineName})
			// These commands also accept the name of a machine as HOST (see factory.ResolveHostArgument).
			if l.MachineName != l.Host && slices.Contains([]string{"trust", "trust rm", "test", "ssh-config", "plugin test"}, s.Command) {
				found = append(found, command.Candidate{Word: l.MachineName, Description: l.Host})
			}
		}
	case s.Command == "ls" && s.Flag == "output":
		found = []command.Candidate{{Word: "wide"}}
	case s.PlaceholderIncludesAny("SHELL"):
		found = []command.Candidate{{Word: "bash"}, {Word: "fish"}, {Word: "zsh"}}
	}

	return found, s.PlaceholderIncludesAny("FILE", "DIR", "MANIFEST", "PUBLIC-KEY-FILE")
}

// hasMachineSelection reports whether the command line already names machines, by an argument or by a selector.
func hasMachineSelection(c *command.Call) bool {
	return len(c.Args) > 0 || c.FirstGivenFlag(fanout.SelectionFlags()) != ""
}

// fetchCompletions asks the plane for the names or labels that start with prefix.
func fetchCompletions(
	ctx context.Context,
	c *factory.Call,
	ask func(*planeclient.Client, context.Context, string) (wire.Words, error),
	prefix string,
) ([]string, error) {
	_, client, err := c.Factory.ConnectPlaneWithoutPrompt()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, LookupTimeout)
	defer cancel()
	w, err := ask(client, ctx, prefix)
	if w.More { // the list is incomplete, so add a dummy word to stop the shell from inserting the list's common prefix
		w.Words = append(w.Words, prefix+"...")
	}
	return w.Words, err
}

// completeMachines returns the matching machine names with suffix appended. If the plane does not answer, the
// names come from the local links.
func completeMachines(ctx context.Context, c *factory.Call, prefix, suffix string) (found []command.Candidate) {
	names, err := fetchCompletions(ctx, c, (*planeclient.Client).CompleteMachineNames, prefix)
	if err != nil {
		for _, l := range reach.StoredLinks(c) {
			names = append(names, l.MachineName)
		}
	}

	for _, name := range names {
		if strings.HasPrefix(name, prefix) && wire.CheckName(name) == nil {
			found = append(found, command.Candidate{Word: name + suffix})
		}
	}

	return found
}

// completeLabels completes the last term of a selector: first its key, then its value.
func completeLabels(ctx context.Context, c *factory.Call, word string) (found []command.Candidate) {
	start := strings.LastIndexByte(word, ',') + 1
	term := word[start:]
	labels, _ := fetchCompletions(ctx, c, (*planeclient.Client).CompleteLabels, strings.Replace(term, "!=", "=", 1))
	for _, label := range labels {
		key, value, _ := strings.Cut(label, "=")
		switch {
		case strings.Contains(term, "!="):
			label = key + "!=" + value
		case !strings.Contains(term, "="):
			label = key + "="
		}
		found = append(found, command.Candidate{Word: word[:start] + label})
	}

	return found
}

// completeMachineAndPath completes MACHINE:PATH.
func completeMachineAndPath(ctx context.Context, c *factory.Call, word string) []command.Candidate {
	if machine, path, ok := strings.Cut(word, ":"); ok {
		return completePathsOnMachine(ctx, c, machine, machine+":", path)
	}
	return completeMachines(ctx, c, word, ":")
}

// completeCopyArg completes an argument of fleet cp, which is MACHINE:PATH or a local path. Local paths are
// normally left to the shell. If the word could also be the start of a machine name, completeCopyArg returns
// both the matching machines and the matching files.
func completeCopyArg(ctx context.Context, c *factory.Call, word string) (found []command.Candidate, files bool) {
	if file.MachineOfPath(word) != "" {
		return completeMachineAndPath(ctx, c, word), false
	}
	if strings.Contains(word, "/") {
		return nil, true
	}

	found = completeMachines(ctx, c, word, ":")
	if len(found) == 0 {
		return nil, true
	}

	entries, _ := os.ReadDir(".")
	for _, e := range entries {
		if name := e.Name(); matchesTypedName(name, word) {
			if st, err := os.Stat(name); err == nil && st.IsDir() {
				name += "/"
			}
			found = append(found, command.Candidate{Word: name})
		}
	}

	return found, false
}

// matchesTypedName reports whether a file name starts with the typed text. Hidden files match only once the leading
// dot is typed.
func matchesTypedName(name, typed string) bool {
	isHidden := typed == "" && strings.HasPrefix(name, ".")
	return strings.HasPrefix(name, typed) && !isHidden && !strings.Contains(name, "/")
}

// LookupTimeout is the timeout for fetching completions from the plane or another program. It is shorter than
// the overall completion timeout, to leave time for falling back to locally linked machines.
const LookupTimeout = 700 * time.Millisecond
