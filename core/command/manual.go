package command

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"
)

// ManPagesCommand returns the hidden command that generates manual pages for OS packages. app() returns the
// program to document. The pages for the program and its commands go into the given manual section. Topics go
// into section 7.
func ManPagesCommand(app func() *App, section string) *Command {
	return &Command{Name: "__manual", ArgsUsage: "DIR", Summary: "write the manual pages", MinArgs: 1, MaxArgs: 1, Hidden: true, SkipsConfig: true,
		Run: func(_ context.Context, c *Call) error {
			for _, p := range app().withoutExternal().manPages(section) {
				dir := filepath.Join(c.Arg(0), "man"+p.section)
				if err := os.MkdirAll(dir, 0o755); err != nil {
					return err
				}
				if err := os.WriteFile(filepath.Join(dir, p.name+"."+p.section), []byte(p.String()), 0o644); err != nil {
					return err
				}
			}
			return nil
		}}
}

// manPage is a page in the format of groff_man(7). It has no date, so that builds are reproducible.
type manPage struct {
	name, section string
	strings.Builder
}

func (a *App) manPages(section string) (pages []*manPage) {
	begin := func(name, section, summary string) *manPage {
		p := &manPage{name: name, section: section}
		fmt.Fprintf(p, ".TH %s %s \"\" \"%s\"\n.nh\n.ad l\n.SH NAME\n%s \\- %s\n",
			escapeRoff(strings.ToUpper(name)), section, escapeRoff(a.Name+" "+a.Version), escapeRoff(name), escapeRoff(summary))
		pages = append(pages, p)
		return p
	}

	root := begin(a.Name, section, a.Summary)
	root.addSection("SYNOPSIS", a.usageLine(&invocation{}))
	root.addCommands(a.Commands)
	root.addFlags("GLOBAL FLAGS", a.GlobalFlags)

	for i, t := range a.HelpTopics {
		if i == 0 {
			root.WriteString(".SH TOPICS\n")
		}

		p := begin(a.Name+"-"+t.Name, "7", t.Summary)
		root.addItem(p.name+"(7)", t.Summary)
		p.addSection("DESCRIPTION", t.Text)
		if t.IndexRows != nil && t.SubtopicPage == nil {
			for _, row := range t.IndexRows() {
				p.addItem(row[0], row[1])
			}
		}

		p.addSection("SEE ALSO", a.Name+"("+section+")")
	}

	walkVisibleCommands(a.Commands, nil, func(path []*Command) {
		inv, _ := a.parseCommandLine(strings.Fields(fullName(path))) // the command exists, so there is no error
		c := inv.leaf
		p := begin(strings.ReplaceAll(commandLine(a.Name, "", path), " ", "-"), section, c.Summary)
		p.addSection("SYNOPSIS", a.usageLine(inv))
		p.addSection("DESCRIPTION", upperFirst(c.Summary)+".\n\n"+strings.Trim(c.Help, "\n"))
		p.addCommands(slices.Concat(c.Sub, c.OptionalSub))
		if examples := a.examplesOf(path); len(examples) > 0 {
			fmt.Fprintf(p, ".SH EXAMPLES\n.nf\n%s\n.fi\n", escapeRoff(strings.Join(examples, "\n\n")))
		}
		p.addFlags("FLAGS", inv.acceptedFlags[len(a.GlobalFlags):])
		p.addSection("SEE ALSO", a.Name+"("+section+")")
	})

	return pages
}

// addSection adds a section. As in the help, a paragraph with an indented line keeps its line breaks.
func (p *manPage) addSection(heading, text string) {
	fmt.Fprintf(p, ".SH %s\n", heading)
	for i, part := range strings.Split(wrapParagraphs(text), "\n\n") {
		if i > 0 {
			p.WriteString(".PP\n")
		}
		if strings.Contains("\n"+part, "\n ") {
			fmt.Fprintf(p, ".nf\n%s\n.fi\n", escapeRoff(part))
		} else {
			fmt.Fprintln(p, escapeRoff(part))
		}
	}
}

func (p *manPage) addItem(head, text string) {
	fmt.Fprintf(p, ".TP\n\\fB%s\\fR\n%s\n", escapeRoff(head), escapeRoff(text))
}

func (p *manPage) addCommands(table []*Command) {
	for i, c := range commandCandidates(table) {
		if i == 0 {
			p.WriteString(".SH COMMANDS\n")
		}
		p.addItem(p.name+"-"+c.Word+"("+p.section+")", c.Description)
	}
}

func (p *manPage) addFlags(heading string, flags Flags) {
	for i, f := range flags.visible() {
		if i == 0 {
			fmt.Fprintf(p, ".SH %s\n", heading)
		}
		p.addItem(describeFlag(f))
	}
}

// escapeRoff escapes text. Dashes and quotes stay ASCII on the page, so that people can copy the examples.
func escapeRoff(text string) string {
	escapes := map[rune]string{'\\': `\e`, '-': `\-`, '\'': `\(aq`, '"': `\(dq`, '`': `\(ga`, '~': `\(ti`, '^': `\(ha`, '…': `\&...`}
	var b strings.Builder
	for i, r := range text {
		switch {
		case escapes[r] != "":
			b.WriteString(escapes[r])
		case r == '.' && (i == 0 || text[i-1] == '\n'):
			b.WriteString(`\&.`)
		case r >= utf8.RuneSelf:
			fmt.Fprintf(&b, `\[u%04X]`, r)
		default:
			b.WriteRune(r)
		}
	}

	return b.String()
}
