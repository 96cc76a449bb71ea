package command

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
)

// AdvancedGroup is the HelpGroup of the subcommands that few people need. Their group's help lists them last, and without examples.
const AdvancedGroup = "Advanced"

// printCommandHelp prints the help page of one command.
func (a *App) printCommandHelp(w io.Writer, inv *invocation) {
	io.WriteString(w, a.usageAndSummary(inv)+exampleSection(a.examplesOf(inv.commandPath)))
	if inv.leaf.Help != "" {
		fmt.Fprintf(w, "\n%s\n", wrapParagraphs(inv.leaf.Help))
	}
	printCommandList(w, inv.leaf.Sub)
	printCommandList(w, inv.leaf.OptionalSub)
	printFlagList(w, "Flags", inv.acceptedFlags[len(a.GlobalFlags):])
	if len(a.GlobalFlags) > 0 {
		fmt.Fprintf(w, "\n%s lists the global flags.\n", a.fullHelpCommand())
	}
}

func isAdvanced(c *Command) bool { return c.HelpGroup == AdvancedGroup }

func (a *App) usageAndSummary(inv *invocation) string {
	return Wrap("Usage: "+a.usageLine(inv), "    ") + "\n\n" + Wrap(upperFirst(inv.leaf.Summary)+".", "") + "\n"
}

func exampleSection(examples []string) string {
	var section strings.Builder
	for i, example := range examples {
		if i == 0 {
			section.WriteString("\nExamples:")
		}
		fmt.Fprintf(&section, "\n  %s\n", strings.ReplaceAll(example, "\n", "\n  "))
	}
	return section.String()
}

// onHelpPage returns the flags that the help of a command lists.
func (list Flags) onHelpPage() Flags {
	return slices.DeleteFunc(list.visible(), func(f Flag) bool { return f.listedInTopic })
}

// printFlagList prints the flags without a subject first.
func printFlagList(w io.Writer, heading string, flags Flags) {
	headings := []string{heading}
	under := map[string]Flags{}
	for _, f := range flags.onHelpPage() {
		own := heading
		if f.helpSection != "" {
			own += " for " + f.helpSection
		}
		if !slices.Contains(headings, own) {
			headings = append(headings, own)
		}
		under[own] = append(under[own], f)
	}

	for _, own := range headings {
		for i, row := range under[own].HelpRows() {
			if i == 0 {
				fmt.Fprintf(w, "\n%s:\n", own)
			}
			printListRow(w, row[0], 26, row[1])
		}
	}
}

// HelpRows returns the syntax and the description of each flag, for Topic.IndexRows.
func (list Flags) HelpRows() (rows [][2]string) {
	for _, f := range list {
		head, usage := describeFlag(f)
		rows = append(rows, [2]string{head, usage})
	}
	return rows
}

// EnvVariableRows returns the environment variables of all flags with their descriptions, for Topic.IndexRows. "others" has the
// variables that belong to no flag, or that need another description.
func (a *App) EnvVariableRows(others [][2]string) [][2]string {
	rows := slices.Clone(others)
	add := func(flags Flags) {
		for _, f := range flags {
			if f.envVar != "" {
				_, usage := placeholderAndUsage(f)
				rows = append(rows, [2]string{f.envVar, "--" + f.name + ": " + usage})
			}
		}
	}

	add(a.GlobalFlags)
	walkVisibleCommands(a.Commands, nil, func(path []*Command) { add(path[len(path)-1].Flags) })
	slices.SortStableFunc(rows, func(x, y [2]string) int { return cmp.Compare(x[0], y[0]) })
	return slices.CompactFunc(rows, func(x, y [2]string) bool { return x[0] == y[0] })
}
