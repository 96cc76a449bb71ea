package command

// ListFlags returns the flags of a command that prints a list: --json, --jsonl and --no-header.
func ListFlags() Flags { return JSONFlags(true).With(NoHeaderFlag()) }

// NoHeaderFlag returns the flag that sets Call.NoHeader.
func NoHeaderFlag() Flag { return Bool(new(bool), noHeaderFlag, "print the table without its header") }

// PrintJSONList prints a list as JSON: each of its items on a line with --jsonl, and otherwise the document that has them.
func PrintJSONList[Document, Item any](c *Call, doc Document, items []Item) error {
	if !c.JSONLines {
		return c.PrintJSON(doc)
	}
	for _, item := range items {
		if err := c.PrintJSON(item); err != nil {
			return err
		}
	}
	return nil
}

// PrintTable prints rows as aligned columns on standard output. The first row is the header.
func (c *Call) PrintTable(rows [][]string) error {
	if c.NoHeader {
		rows = rows[1:]
	}
	return c.Stdout.Columns(rows)
}
