package order

import (
	"bytes"
	"fmt"
	"io"
	"time"

	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
)

// listPrinter prints a list of orders part by part. After a failure, the JSON document lacks its end, so that no script takes
// it for the whole list.
type listPrinter struct {
	call       *command.Call
	now        time.Time
	printedAny bool
	lastTable  *termtable.Grid // the last part that was printed
}

func (p *listPrinter) print(part []wire.OrderRecord, _ int) error {
	isFirst := !p.printedAny
	p.printedAny = true
	switch {
	case p.call.JSONLines:
		return p.printJSONLines(part)
	case p.call.JSON:
		return p.printJSONArrayItems(part, isFirst)
	}

	table := orderGrid(part, p.now)
	table.ContinueFrom(p.lastTable)
	p.lastTable = table
	return table.Write(termtable.ScreenOf(p.call))
}

func (p *listPrinter) printJSONLines(part []wire.OrderRecord) error {
	for _, o := range part {
		if err := printOrder(p.call, o); err != nil {
			return err
		}
	}
	return nil
}

// documentEnd follows the last order of an indented wire.Orders.
const documentEnd = "\n  ]\n}\n"

// printJSONArrayItems prints the document of a part without its end. Only the first part keeps the document's beginning.
func (p *listPrinter) printJSONArrayItems(part []wire.OrderRecord, isFirst bool) error {
	var doc bytes.Buffer
	if err := command.WriteJSON(&doc, wire.Orders{Schema: wire.SchemaOrders, Orders: part}, true); err != nil {
		return err
	}
	head, elements, _ := bytes.Cut(doc.Bytes(), []byte("["))
	before := ","
	if isFirst {
		before = string(head) + "["
	}
	_, err := fmt.Fprintf(p.call.Stdout.Raw(), "%s%s", before, bytes.TrimSuffix(elements, []byte(documentEnd)))
	return err
}

func (p *listPrinter) finish() (err error) {
	switch c := p.call; {
	case c.JSONLines:
	case c.JSON && p.printedAny:
		_, err = io.WriteString(c.Stdout.Raw(), documentEnd)
	case c.JSON:
		err = c.PrintJSON(wire.Orders{Schema: wire.SchemaOrders, Orders: []wire.OrderRecord{}})
	case !p.printedAny:
		c.Notef("no orders")
	}
	return err
}
