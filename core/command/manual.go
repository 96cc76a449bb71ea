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

// ManualCommand returns the hidden command that generates manual pages for OS packages. app() returns the
// program to document. The pages for the program and its commands go into the given manual section. Topics go
// into section 7.
func ManualCommand(app func() *App, section string) *Command {
	return &Command{Name: "__manual", Args: "DIR", Summary: "write the manual pages", Min: 1, Max: 1, Hidden: true, NoConfig: true,
		Run: func(_ context.Context, c *Call) error {
			for _, p := range app().builtIn().manual(section) {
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

func (a *App) manual(section string) (pages []*manPage) {
	begin := func(name, section, summary string) *manPage {
		p := &manPage{name: name, section: section}
		fmt.Fprintf(p, ".TH %s %s \"\" \"%s\"\n.nh\n.ad l\n.SH NAME\n%s \\- %s\n",
			roff(strings.ToUpper(name)), section, roff(a.Name+" "+a.Version), roff(name), roff(summary))
		pages = append(pages, p)
		return p
	}

	root := begin(a.Name, section, a.Summary)
	root.text("SYNOPSIS", a.usageLine(&invocation{}))
	root.commands(a.Commands)
	root.flags("GLOBAL FLAGS", a.Flags)

	for i, t := range a.Topics {
		if i == 0 {
			root.WriteString(".SH TOPICS\n")
		}

		p := begin(a.Name+"-"+t.Name, "7", t.Summary)
		root.item(p.name+"(7)", t.Summary)
		p.text("DESCRIPTION", t.Text)
		if t.Index != nil && t.Entry == nil {
			for _, row := range t.Index() {
				p.item(row[0], row[1])
			}
		}

		p.text("SEE ALSO", a.Name+"("+section+")")
	}

	walk(a.Commands, nil, func(path []*Command) {
		inv, _ := a.resolve(strings.Fields(fullName(path))) // the command exists, so there is no error
		c := inv.leaf
		p := begin(strings.ReplaceAll(commandLine(a.Name, "", path), " ", "-"), section, c.Summary)
		p.text("SYNOPSIS", a.usageLine(inv))
		p.text("DESCRIPTION", upperFirst(c.Summary)+".\n\n"+strings.Trim(c.Help, "\n"))
		p.commands(slices.Concat(c.Sub, c.Verbs))
		if examples := a.examplesOf(path); len(examples) > 0 {
			fmt.Fprintf(p, ".SH EXAMPLES\n.nf\n%s\n.fi\n", roff(strings.Join(examples, "\n\n")))
		}
		p.flags("FLAGS", inv.flags[len(a.Flags):])
		p.text("SEE ALSO", a.Name+"("+section+")")
	})

	return pages
}

// text adds a section. As in the help, a paragraph with an indented line keeps its line breaks.
func (p *manPage) text(heading, text string) {
	fmt.Fprintf(p, ".SH %s\n", heading)
	for i, part := range strings.Split(paragraphs(text), "\n\n") {
		if i > 0 {
			p.WriteString(".PP\n")
		}
		if strings.Contains("\n"+part, "\n ") {
			fmt.Fprintf(p, ".nf\n%s\n.fi\n", roff(part))
		} else {
			fmt.Fprintln(p, roff(part))
		}
	}
}

func (p *manPage) item(head, text string) {
	fmt.Fprintf(p, ".TP\n\\fB%s\\fR\n%s\n", roff(head), roff(text))
}

func (p *manPage) commands(table []*Command) {
	for i, c := range commandWords(table) {
		if i == 0 {
			p.WriteString(".SH COMMANDS\n")
		}
		p.item(p.name+"-"+c.Word+"("+p.section+")", c.Description)
	}
}

func (p *manPage) flags(heading string, flags Flags) {
	for i, f := range flags.shown() {
		if i == 0 {
			fmt.Fprintf(p, ".SH %s\n", heading)
		}
		p.item(describeFlag(f))
	}
}

// roff escapes text. Dashes and quotes stay ASCII on the page, so that people can copy the examples.
func roff(text string) string {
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
