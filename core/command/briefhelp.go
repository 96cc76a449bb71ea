package command

import (
	"fmt"
	"io"
	"slices"
	"strings"
)

// ScreenLines is the number of lines that a terminal shows above the next prompt.
const ScreenLines = 23

// maxBriefFlags is how many flags -h explains, unless App.BriefHelpFlags chooses them.
const maxBriefFlags = 10

// BriefHelpFlag is a flag that -h explains. Text must fit on the flag's line.
type BriefHelpFlag struct{ Name, Text string }

// printBriefHelp prints the page of -h. It has the usual flags, and as many examples as fit a screen.
func (a *App) printBriefHelp(w io.Writer, inv *invocation) {
	examples := a.examplesOf(inv.commandPath)
	all := inv.acceptedFlags[len(a.GlobalFlags):].onHelpPage()
	flags := a.briefFlagRows(inv.commandPath, all)
	for {
		page := a.usageAndSummary(inv) + exampleSection(examples) + briefCommandSection(inv.leaf) + briefFlagSection(flags)
		if len(flags) < len(all) {
			page += fmt.Sprintf("\n%s shows the details and all %d flags.\n", a.helpCommandFor(inv.commandPath), len(all))
		} else {
			page += fmt.Sprintf("\n%s shows the details.\n", a.helpCommandFor(inv.commandPath))
		}

		switch tooLong := strings.Count(page, "\n") > ScreenLines; {
		case tooLong && len(examples) > 1:
			examples = examples[:len(examples)-1]
		case tooLong && len(flags) > 0:
			flags = flags[:len(flags)-1]
		default:
			io.WriteString(w, page)
			return
		}
	}
}

// briefFlagRows returns the syntax and a short description of the usual flags, the most usual first. Unless
// App.BriefHelpFlags has the command, the flags of its examples come first.
func (a *App) briefFlagRows(path []*Command, all Flags) (rows [][2]string) {
	for _, usual := range a.BriefHelpFlags[fullName(path)] {
		if i := slices.IndexFunc(all, func(f Flag) bool { return slices.Contains(f.names(), usual.Name) }); i >= 0 {
			head, _ := describeFlag(all[i])
			rows = append(rows, [2]string{head, usual.Text})
		}
	}

	if rows != nil {
		return rows
	}

	words := strings.Fields(strings.Join(a.examplesOf(path), " "))
	isInExample := func(name string) bool { return slices.Contains(words, "-"+name) || slices.Contains(words, "--"+name) }
	var others [][2]string
	for _, f := range all {
		head, _ := describeFlag(f)
		_, usage := placeholderAndUsage(f)
		usage, _, _ = strings.Cut(usage, " (")
		usage, _, _ = strings.Cut(usage, "; ")
		if slices.ContainsFunc(f.names(), isInExample) {
			rows = append(rows, [2]string{head, usage})
		} else {
			others = append(others, [2]string{head, usage})
		}
	}

	return append(rows, others...)[:min(len(all), maxBriefFlags)]
}

func briefCommandSection(group *Command) string {
	names := visibleCommandNames(slices.DeleteFunc(slices.Concat(group.Sub, group.OptionalSub), isAdvanced))
	if len(names) == 0 {
		return ""
	}
	return "\n" + Wrap("Commands: "+strings.Join(names, " "), "  ") + "\n"
}

func briefFlagSection(rows [][2]string) string {
	if len(rows) == 0 {
		return ""
	}

	column := 0
	for _, row := range rows {
		column = max(column, len(row[0])+1)
	}

	var section strings.Builder
	section.WriteString("\nFlags:\n")
	for _, row := range rows {
		printListRow(&section, row[0], column, row[1])
	}

	return section.String()
}
