package files

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"unicode/utf8"

	"fleet.example/fleet/core/protocol/wire"
)

const (
	// maxJSON is the size limit, in bytes, for both the received JSON document and the file that it is merged into.
	maxJSON = 4 << 20
	// maxMergeAttempts limits the attempts to merge into a file that other writers keep changing.
	maxMergeAttempts = 10
)

// errConcurrentWrite means that another writer has changed the file first.
var errConcurrentWrite = errors.New("another writer changed the file")

// mergeJSON adds the members of the received JSON object to the object in the existing file. If a key
// exists already, merge replaces its value.
func (w *writeOp) mergeJSON(st fs.FileInfo) error {
	var source bytes.Buffer
	if err := w.receiveAndVerify(&source, io.LimitReader(w.request.Body, maxJSON+1)); err != nil {
		return err
	}
	if source.Len() > maxJSON {
		return wire.NewRefusal(wire.CodeTooLarge, "the JSON document is too large (limit %d bytes)", maxJSON)
	}

	members, err := parseObject(source.Bytes())
	if err != nil {
		return wire.NewRefusal(wire.CodeNotJSON, "the content is not a JSON object: %v", err)
	}

	sent := source.Bytes()
	w.request.ExpectedSum = nil // w.receiveAndVerify has verified the checksum, which would not match the merged content
	for range maxMergeAttempts {
		content := sent
		if st != nil {
			if content, err = w.readMerged(members); err != nil {
				return err
			}
		}

		if err = w.replaceAtomically(st, bytes.NewReader(content)); !errors.Is(err, errConcurrentWrite) {
			return err
		}
		if _, st, err = w.files.followLinks(w.path); err != nil {
			return err
		}
		if err := w.request.checkPreconditions(w.path, st); err != nil {
			return err
		}
	}

	return wire.NewRefusal(wire.CodeConflict, "cannot merge into %s: other writers changed it during all %d attempts", w.path, maxMergeAttempts)
}

// readMerged reads the existing file and returns its JSON object with the given members merged in.
func (w *writeOp) readMerged(members []jsonMember) ([]byte, error) {
	file, _, err := w.files.Open(w.path)
	if err != nil {
		return nil, err
	}
	defer file.Close()

	b, err := io.ReadAll(io.LimitReader(file, maxJSON+1))
	if err != nil {
		return nil, err
	}
	if len(b) > maxJSON {
		return nil, wire.NewRefusal(wire.CodeTooLarge, "%s is too large to merge (limit %d bytes); it was not changed", w.path, maxJSON)
	}

	there, err := parseObject(b)
	if err != nil {
		return nil, wire.NewRefusal(wire.CodeNotJSON, "%s is not a JSON object: %v; it was not changed", w.path, err)
	}

	return mergeMembers(there, members), nil
}

// jsonMember is one member of a JSON object, with its value as written.
type jsonMember struct {
	key   string
	value json.RawMessage
}

// parseObject parses a JSON object and keeps the order of its members. If a key occurs more than
// once, its last value is used. A byte order mark is ignored (RFC 8259, section 8.1).
func parseObject(b []byte) ([]jsonMember, error) {
	b = bytes.TrimPrefix(b, []byte("\ufeff"))
	if !utf8.Valid(b) {
		return nil, errors.New("invalid UTF-8")
	}

	var whole map[string]json.RawMessage
	if err := json.Unmarshal(b, &whole); err != nil {
		return nil, err
	}
	if whole == nil {
		return nil, errors.New("the value is null")
	}

	d := json.NewDecoder(bytes.NewReader(b))
	if _, err := d.Token(); err != nil { // skip the opening brace
		return nil, err
	}

	var members []jsonMember
	indexByKey := map[string]int{}
	for d.More() {
		t, err := d.Token()
		if err != nil {
			return nil, err
		}

		key, _ := t.(string)
		var v json.RawMessage
		if err := d.Decode(&v); err != nil {
			return nil, err
		}

		if i, twice := indexByKey[key]; twice {
			members[i].value = v
			continue
		}

		indexByKey[key] = len(members)
		members = append(members, jsonMember{key, v})
	}

	return members, nil
}

// mergeMembers returns a JSON object in which the members of `overrides` replace those of `existing`. Existing keys
// keep their order, and new keys are appended.
func mergeMembers(existing, overrides []jsonMember) []byte {
	indexByKey := map[string]int{}
	all := append([]jsonMember(nil), existing...)
	for i, m := range all {
		indexByKey[m.key] = i
	}

	for _, m := range overrides {
		if i, ok := indexByKey[m.key]; ok {
			all[i].value = m.value
			continue
		}
		all = append(all, m)
	}

	var b bytes.Buffer
	b.WriteByte('{')
	for i, m := range all {
		if i > 0 {
			b.WriteByte(',')
		}
		key := json.NewEncoder(&b)
		key.SetEscapeHTML(false)
		key.Encode(m.key)
		b.WriteByte(':')
		b.Write(m.value)
	}

	b.WriteByte('}')
	var out bytes.Buffer
	if json.Indent(&out, b.Bytes(), "", "  ") != nil {
		panic("files: invalid JSON") // cannot happen: every member was parsed before
	}

	out.WriteByte('\n')
	return out.Bytes()
}

var _ Tree = (*os.Root)(nil)
