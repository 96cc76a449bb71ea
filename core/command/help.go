package command

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/text/printable"
)

// helpAllArg is the argument of `help` that lists every command.
const helpAllArg = "all"

// resolveHelp resolves the arguments of `help [COMMAND… | TOPIC | all]`.
func (a *App) resolveHelp(inv *invocation, names []string) (*invocation, error) {
	inv.wantsHelp = true
	table := a.topLevelCommands()
	for i, name := range names {
		if strings.HasPrefix(name, "-") {
			continue
		}

		c := findCommand(table, name)
		for _, meant := range a.Aliases[name] {
			c = cmp.Or(c, findCommand(table, meant))
		}

		if c == nil {
			if i == 0 && name == helpAllArg {
				inv.wantsAllCommands = true
				return inv, nil
			}

			if i == 0 {
				for _, t := range a.HelpTopics {
					if t.Name == name {
						inv.topic = &t
						inv.args = slices.DeleteFunc(slices.Clone(names[1:]), func(word string) bool { return strings.HasPrefix(word, "-") })
						return inv, nil
					}
				}
			}

			return inv, a.unknownTopicError(inv, table, name)
		}

		if i == 0 && !inv.completing && findCommand(a.externalCommands(), name) != nil { // the program describes itself
			inv.wantsHelp = false
			inv.isUnknownCommand = true
			inv.unknownName = name
			inv.rawArgs = []string{"--help"} // without further words, which a script might act on
			return inv, nil
		}

		if inv.leaf != nil && findCommand(inv.leaf.OptionalSub, name) == c {
			inv.acceptedFlags = a.GlobalFlags
		}

		inv.commandPath, inv.leaf, table = append(inv.commandPath, c), c, append(c.Sub[:len(c.Sub):len(c.Sub)], c.OptionalSub...)
		inv.acceptedFlags = append(inv.acceptedFlags[:len(inv.acceptedFlags):len(inv.acceptedFlags)], c.Flags...)
	}

	return inv, nil
}

// unknownTopicError returns the error for an unknown argument of `help`.
func (a *App) unknownTopicError(inv *invocation, table []*Command, name string) error {
	names, said := visibleCommandNames(table), commandLine(a.Name, "help", inv.commandPath)
	if len(inv.commandPath) == 0 {
		for _, t := range a.HelpTopics {
			names = append(names, t.Name)
		}
	}
	near := didYouMean(name, names, func(n string) string { return said + " " + n })
	if step, known := a.unknownCommandHint(inv.commandPath, name); known {
		near = step.Sentence()
	}
	return fault.Usagef("unknown command or topic %q", name).WithHint("%s", joinLines(near, a.helpCommandFor(inv.commandPath)+" lists them"))
}

func (a *App) unknownCommandError(inv *invocation) error {
	name, table := commandLine(a.Name, "", inv.commandPath), a.topLevelCommands()
	if inv.leaf != nil {
		table = inv.leaf.Sub
	}

	near := didYouMean(inv.unknownName, append(visibleCommandNames(table), "help"), func(n string) string { return name + " " + n })
	if step, known := a.unknownCommandHint(inv.commandPath, inv.unknownName); known {
		near = step.Sentence()
		if len(inv.rawArgs) == 1 && !strings.HasPrefix(inv.rawArgs[0], "-") && !strings.Contains(inv.rawArgs[0], "@") { // USER@HOST is no machine
			near = strings.Replace(near, "MACHINE", Quote(inv.rawArgs[0]), 1)
		}
	}

	return fault.Usagef("%s has no command %q", name, inv.unknownName).
		WithHint("%s", joinLines(near, a.helpCommandFor(inv.commandPath)+" lists the commands"))
}

// unknownCommandHint returns the entry of App.UnknownCommandHints for an unknown word after a group.
func (a *App) unknownCommandHint(group []*Command, word string) (remedy.Step, bool) {
	step, known := a.UnknownCommandHints[strings.TrimSpace(fullName(group)+" "+word)]
	return step, known
}

// commandLine builds a command line such as "fleet help person key". In this example, `word` is "help". It may also
// be empty.
func commandLine(program, word string, path []*Command) string {
	if word != "" {
		program += " " + word
	}
	for _, c := range path {
		program += " " + c.Name
	}
	return program
}

// fullName returns the name of a command with its groups, such as "person key add".
func fullName(path []*Command) string { return strings.TrimSpace(commandLine("", "", path)) }

func joinLines(first, then string) string {
	if first == "" {
		return then
	}
	return first + "\n" + then
}

func (a *App) usageLine(inv *invocation) string {
	words := []string{a.Name}
	for _, c := range inv.commandPath {
		words = append(words, c.Name)
	}

	if inv.leaf != nil {
		switch {
		case len(inv.leaf.Sub) > 0:
			words = append(words, "COMMAND")
		case len(inv.leaf.Flags.visible()) > 0:
			words = append(words, "[FLAGS]")
		}
		if inv.leaf.ArgsUsage != "" {
			words = append(words, inv.leaf.ArgsUsage)
		}
	} else {
		words = append(words, "COMMAND", "…")
	}

	return strings.Join(words, " ")
}

func (a *App) showHelp(std IO, inv *invocation) int {
	page := bufio.NewWriter(std.Stdout)
	w := printable.NewWriter(page)
	switch {
	case inv.topic != nil:
		if err := inv.topic.printPage(w, inv.args); err != nil {
			return a.reportError(std, nil, err)
		}
	case inv.leaf != nil && inv.wantsBriefHelp:
		a.printBriefHelp(w, inv)
	case inv.leaf != nil:
		a.printCommandHelp(w, inv)
	case a.HelpListsOnlyBasic && !inv.wantsAllCommands:
		a.printShortHelp(w, inv)
	default:
		a.printFullHelp(w, inv)
	}

	if err := page.Flush(); err != nil {
		return a.reportError(std, nil, fmt.Errorf("cannot print the help: %w", err))
	}

	return fault.OK
}

// printPage prints a topic, or the entry of it that the arguments name.
func (t *Topic) printPage(w io.Writer, args []string) error {
	if t.SubtopicPage != nil && len(args) > 0 {
		page, err := t.SubtopicPage(args[0])
		io.WriteString(w, page)
		return err
	}

	fmt.Fprintln(w, wrapParagraphs(t.Text))
	if t.IndexRows != nil {
		fmt.Fprintln(w)
		for _, row := range t.IndexRows() {
			printListRow(w, row[0], 26, row[1])
		}
	}

	return nil
}

// fullHelpCommand returns the command line that lists all commands, topics and global flags.
func (a *App) fullHelpCommand() string {
	if a.HelpListsOnlyBasic {
		return a.Name + " help " + helpAllArg
	}
	return a.Name + " help"
}

// helpCommandFor returns the command line that lists all subcommands of a group, or of the program if path is empty.
func (a *App) helpCommandFor(path []*Command) string {
	if len(path) == 0 {
		return a.fullHelpCommand()
	}
	return commandLine(a.Name, "help", path)
}

// printShortHelp prints the basic commands, in their groups.
func (a *App) printShortHelp(w io.Writer, inv *invocation) {
	fmt.Fprintf(w, "%s - %s\n\nUsage: %s\n", a.Name, a.Summary, a.usageLine(inv))
	for _, t := range a.HelpTopics {
		if t.InShortHelp {
			fmt.Fprintf(w, "\n%s help %s explains %s.\n", a.Name, t.Name, t.Summary)
		}
	}
	printCommandList(w, slices.DeleteFunc(slices.Clone(a.Commands), func(c *Command) bool { return !c.InShortHelp || a.isReplacedByExternal(c) }))
	fmt.Fprintf(w, "\n%s COMMAND -h shows examples and common flags.", a.Name)
	fmt.Fprintf(w, "\n%s lists all commands, topics and global flags.\n", a.fullHelpCommand())
}

// printFullHelp prints all commands, the topics and the global flags.
func (a *App) printFullHelp(w io.Writer, inv *invocation) {
	fmt.Fprintf(w, "%s - %s\n\nUsage: %s\n", a.Name, a.Summary, a.usageLine(inv))
	printCommandList(w, a.topLevelCommands())
	if len(a.HelpTopics) > 0 {
		fmt.Fprintf(w, "\nTopics (%s help TOPIC):\n", a.Name)
		for _, t := range a.HelpTopics {
			printListRow(w, t.Name, 12, t.Summary)
		}
	}
	printFlagList(w, "Global flags, for every command", a.GlobalFlags)
}

// MaxLineWidth is the maximum length of a line on a terminal, in characters.
const MaxLineWidth = 80

// Wrap breaks text at spaces into lines of at most MaxLineWidth characters. It never splits a word. All lines but the
// first are indented.
func Wrap(text, indent string) string {
	var b strings.Builder
	at := 0
	for i, word := range strings.Split(text, " ") {
		n := utf8.RuneCountInString(word)
		switch {
		case i == 0:
		case at+1+n > MaxLineWidth:
			b.WriteString("\n" + indent)
			at = utf8.RuneCountInString(indent)
		default:
			b.WriteByte(' ')
			at++
		}

		b.WriteString(word)
		at += n
	}

	return b.String()
}

// wrapParagraphs word-wraps the text, except for paragraphs that contain an indented line.
func wrapParagraphs(text string) string {
	parts := strings.Split(strings.Trim(text, "\n"), "\n\n")
	for i, p := range parts {
		if !strings.Contains("\n"+p, "\n ") {
			parts[i] = Wrap(strings.Join(strings.Fields(p), " "), "")
		}
	}
	return strings.Join(parts, "\n\n")
}

// printListRow prints one row of a two-column list: a name and its description.
func printListRow(w io.Writer, name string, column int, text string) {
	indent := strings.Repeat(" ", 2+column+1)
	if utf8.RuneCountInString(name) > column {
		fmt.Fprintf(w, "  %s\n", name)
		name = ""
	}
	fmt.Fprintln(w, strings.TrimRight(Wrap(fmt.Sprintf("  %-*s", column, name)+" "+text, indent), " "))
}

func upperFirst(s string) string {
	if s == "" {
		return s
	}
	return strings.ToUpper(s[:1]) + s[1:]
}

func printCommandList(w io.Writer, table []*Command) {
	var groups []string
	by := map[string][]*Command{}
	for _, c := range table {
		if c.Hidden {
			continue
		}
		if by[c.HelpGroup] == nil {
			groups = append(groups, c.HelpGroup)
		}
		by[c.HelpGroup] = append(by[c.HelpGroup], c)
	}

	if i := slices.Index(groups, AdvancedGroup); i >= 0 && by[""] != nil {
		groups = append(slices.Delete(groups, i, i+1), AdvancedGroup)
	}

	for _, g := range groups {
		if g == "" {
			fmt.Fprintf(w, "\nCommands:\n")
		} else {
			fmt.Fprintf(w, "\n%s:\n", g)
		}
		for _, c := range by[g] {
			printListRow(w, c.Name, 12, c.Summary)
		}
	}
}

// describeFlag returns a flag's syntax and its description, including the default value and the environment
// variable.
func describeFlag(f Flag) (head, usage string) {
	var names []string
	for _, n := range f.names() {
		if len(n) == 1 {
			names = append([]string{"-" + n}, names...)
		} else {
			names = append(names, "--"+n)
		}
	}

	value, usage := placeholderAndUsage(f)
	if f.defaultText != "" {
		usage += " (default " + f.defaultText + ")"
	}
	if f.envVar != "" {
		usage += " [$" + f.envVar + "]"
	}

	return strings.TrimSpace(strings.Join(names, ", ") + " " + value), usage
}

// placeholderAndUsage returns a flag's placeholder, such as FILE, and its usage text. As in urfave/cli, the placeholder
// is the backquoted word in the usage text. If the flag takes no value, the placeholder is "".
func placeholderAndUsage(f Flag) (name, usage string) {
	if f.kind == boolFlag {
		return "", f.usage
	}
	if parts := strings.SplitN(f.usage, "`", 3); len(parts) == 3 {
		return parts[1], strings.Join(parts, "")
	}
	return "VALUE", f.usage
}
