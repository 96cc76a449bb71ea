package phrase

import (
	"bytes"
	"encoding/json"
	"fmt"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
)

// WithMachineRef returns a document with the fields of wire.MachineRef after its own. It is for types that also travel between
// programs or are stored, and so cannot have these fields. A machine or an order keeps its own ID and name, which are
// more recent than those of a link.
func WithMachineRef(id, name string, doc any) any {
	switch d := doc.(type) {
	case nil:
		return nil
	case wire.OrderRecord, *wire.OrderRecord:
		return doc
	case wire.Machine:
		id, name = d.ID, d.Name
	case *wire.InstallResult:
		if d != nil && d.Machine != nil {
			id, name = d.Machine.ID, d.Machine.Name
		}
	}

	return machineDoc{wire.NewMachineRef(id, name), doc}
}

type machineDoc struct {
	ref wire.MachineRef
	doc any
}

// MarshalJSON implements json.Marshaler.
func (d machineDoc) MarshalJSON() ([]byte, error) {
	var text bytes.Buffer
	encoder := json.NewEncoder(printable.NewWriter(&text))
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(d.doc); err != nil {
		return nil, fmt.Errorf("cannot encode the document: %w", err)
	}
	return appendMachineRef(bytes.TrimSpace(text.Bytes()), d.ref), nil
}

// appendMachineRef adds the fields of ref to a JSON object that has a field already. It leaves null as it is.
func appendMachineRef(object []byte, ref wire.MachineRef) []byte {
	open, isObject := bytes.CutSuffix(object, []byte("}"))
	if !isObject {
		return object
	}
	fields, _ := json.Marshal(ref) // two strings cannot fail
	return append(append(open, ','), fields[len("{"):]...)
}
