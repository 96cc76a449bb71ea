package command

import (
	"bytes"
	"encoding/json"
	"io"
	"slices"

	"fleet.example/fleet/core/text/printable"
)

// hintFields lists the JSON fields that can suggest a command, by the name of the object or array that contains them.
// The name alone is not enough: a label can be called "hint", and a script has a "text".
var hintFields = map[string][]string{
	"error":           {"hint"},
	"problem":         {"hint"},
	"output_missing":  {"hint"},
	"blockers":        {"remedy"},
	"findings":        {"remedy"},
	"stops_at_logout": {"remedy"},
	"steps":           {"remedy", "text", "command"},
}

// WriteJSON is like the function WriteJSON, but the document's hints get the flags of App.HintScope. It writes to w, which
// leads to t's stream.
func (t *Text) WriteJSON(w io.Writer, doc any, indent bool) error {
	return encodeJSON(scopedJSONWriter{t, printable.NewWriter(w)}, doc, indent)
}

// scopedJSONWriter expects a whole document in each write, as from a json.Encoder.
type scopedJSONWriter struct {
	text *Text
	w    io.Writer
}

func (s scopedJSONWriter) Write(doc []byte) (int, error) {
	if _, err := s.w.Write(s.text.AddScopeFlagsToJSON(doc)); err != nil {
		return 0, err
	}
	return len(doc), nil
}

// AddScopeFlagsToJSON applies AddScopeFlags to the hints of an encoded document, and keeps all other bytes. If no hint
// changes, it returns doc itself.
func (t *Text) AddScopeFlagsToJSON(doc []byte) []byte {
	if t.hintScope == nil || !bytes.Contains(doc, []byte(t.hintScope.app.Name+" ")) || len(t.hintScope.flags()) == 0 {
		return doc
	}

	r := &hintRewriter{text: t, doc: doc, dec: json.NewDecoder(bytes.NewReader(doc))}
	r.dec.UseNumber()
	if err := r.rewriteValue("", ""); err != nil || r.copiedBytes == 0 {
		return doc
	}
	r.out.Write(doc[r.copiedBytes:])
	return r.out.Bytes()
}

type hintRewriter struct {
	text        *Text
	doc         []byte
	dec         *json.Decoder
	out         bytes.Buffer
	copiedBytes int // how much of doc is in out
}

// rewriteValue reads the value of a field. The elements of an array count as values of the array's field.
func (r *hintRewriter) rewriteValue(parent, field string) error {
	start := int(r.dec.InputOffset())
	token, err := r.dec.Token()
	if err != nil {
		return err
	}

	if hint, isString := token.(string); isString && slices.Contains(hintFields[parent], field) {
		return r.replaceHint(start, hint)
	}
	if _, opens := token.(json.Delim); !opens {
		return nil
	}

	for r.dec.More() {
		if token == json.Delim('[') {
			err = r.rewriteValue(parent, field)
		} else {
			err = r.rewriteField(field)
		}
		if err != nil {
			return err
		}
	}

	_, err = r.dec.Token() // the closing bracket
	return err
}

func (r *hintRewriter) rewriteField(parent string) error {
	key, err := r.dec.Token()
	if err != nil {
		return err
	}
	field, _ := key.(string)
	return r.rewriteValue(parent, field)
}

// replaceHint rewrites the string that the decoder has just read. Its opening quote is the first one after "start".
func (r *hintRewriter) replaceHint(start int, hint string) error {
	scoped := r.text.AddScopeFlags(hint)
	if scoped == hint {
		return nil
	}

	start += bytes.IndexByte(r.doc[start:], '"')
	r.out.Write(r.doc[r.copiedBytes:start])
	r.copiedBytes = int(r.dec.InputOffset())
	if err := encodeJSON(&r.out, scoped, false); err != nil {
		return err
	}
	r.out.Truncate(r.out.Len() - len("\n"))
	return nil
}
