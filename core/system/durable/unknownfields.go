package durable

import (
	"bytes"
	"encoding/json"
	"errors"
	"reflect"
	"strings"
)

// MarshalUpdate encodes v as the next content of the private JSON file at path. It preserves the file's fields that
// v's type does not have, which a later release may have written. A missing or damaged file has none.
//
// An unknown field stays as long as its object does. Array elements have no identity, so only unchanged ones keep theirs.
func MarshalUpdate(path string, v any) ([]byte, error) {
	next, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}

	stored, err := ReadPrivate(path, maxFileSize)
	before := reflect.New(reflect.TypeOf(v)).Interface()
	if err != nil || decode(stored, before, true) == nil || decode(stored, before, false) != nil {
		return next, nil
	}

	known, err := json.Marshal(before)
	if err != nil {
		return nil, err
	}

	var trees [3]any
	for i, text := range [][]byte{stored, known, next} {
		dec := json.NewDecoder(bytes.NewReader(text))
		dec.UseNumber() // a float64 would round large integers
		err = errors.Join(err, dec.Decode(&trees[i]))
	}
	if err != nil {
		return nil, err
	}

	return json.Marshal(withUnknownFields(trees[0], trees[1], trees[2]))
}

// withUnknownFields adds to `next` what `stored` has and `known` does not. `known` is the stored value after a round trip
// through its Go type, so a field that the caller cleared or deleted is in it, and does not come back.
func withUnknownFields(stored, known, next any) any {
	switch next := next.(type) {
	case map[string]any:
		storedFields, _ := stored.(map[string]any)
		knownFields, _ := known.(map[string]any)
		for name, value := range storedFields {
			if nextValue, ok := next[name]; ok {
				next[name] = withUnknownFields(value, knownFields[name], nextValue)
			} else if !hasField(knownFields, name) {
				next[name] = value
			}
		}
	case []any:
		storedElements, _ := stored.([]any)
		knownElements, _ := known.([]any)
		storedByKnown := map[string]any{}
		for i := range min(len(storedElements), len(knownElements)) {
			storedByKnown[encodeTree(knownElements[i])] = storedElements[i]
		}
		for i := range next {
			if element, unchanged := storedByKnown[encodeTree(next[i])]; unchanged {
				next[i] = element
			}
		}
	}
	return next
}

// hasField ignores case, as encoding/json does.
func hasField(object map[string]any, name string) bool {
	if _, ok := object[name]; ok {
		return true
	}
	for other := range object {
		if strings.EqualFold(other, name) {
			return true
		}
	}
	return false
}

func encodeTree(tree any) string {
	text, _ := json.Marshal(tree) // never fails: it was read from JSON
	return string(text)
}
