// Package golden compares the documents that programs print and store with golden files. A
// renamed, retyped or missing field causes a difference. Only tests use this package.
package golden

import (
	"encoding/json"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/diff"
)

var update = flag.Bool("update", false, "write the golden files")

// Updating reports whether the test runs with -update, and so writes its fixtures.
func Updating() bool { return *update }

// Text compares a text with testdata/NAME.golden.
func Text(t *testing.T, name, got string) {
	t.Helper()
	File(t, filepath.Join("testdata", name+".golden"), got)
}

// File compares a text with a file. With the flag -update, it writes the file first.
func File(t *testing.T, path, got string) {
	t.Helper()
	if *update {
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(got), 0o644)); err != nil {
			t.Fatal(err)
		}
	}

	want, err := os.ReadFile(path)
	if err != nil {
		t.Error(err)
	}

	if difference := diff.Diff(path, want, "got", []byte(got)); difference != nil {
		dir, _ := os.Getwd()
		test, _, _ := strings.Cut(t.Name(), "/")
		t.Errorf("%sif the change is intended: go test %s -run '^%s$' -update", difference, dir, test)
	}
}

// Documents compares each document with testdata/NAME.golden. The file contains two versions of
// the document. In the first version, every empty field has an example value. The second version
// is the unchanged document, which shows which empty fields are omitted.
func Documents(t *testing.T, documents map[string]any) {
	t.Helper()
	for name, doc := range documents {
		full := reflect.New(reflect.TypeOf(doc)).Elem()
		full.Set(reflect.ValueOf(doc))
		fill(full, 0)
		got := encode(t, full.Interface()) + encode(t, doc)
		Text(t, name, got)
	}
}

func encode(t *testing.T, v any) string {
	t.Helper()
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	return string(b) + "\n"
}

// deepest is the number of nested levels in which fill() sets fields. Without a limit, fill()
// would not end for a type that contains itself.
const deepest = 8

// fill sets every empty field to a value of its type.
func fill(v reflect.Value, depth int) {
	if !v.CanSet() || !v.IsZero() && v.Kind() != reflect.Struct || depth > deepest {
		return
	}

	if v.Type() == reflect.TypeFor[time.Time]() {
		v.Set(reflect.ValueOf(time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)))
		return
	}

	switch v.Kind() {
	case reflect.String:
		v.SetString("text")
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		v.SetInt(7)
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		v.SetUint(7)
	case reflect.Float32, reflect.Float64:
		v.SetFloat(1.5)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), depth+1)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0), depth+1)
	case reflect.Array:
		for i := range v.Len() {
			fill(v.Index(i), depth+1)
		}
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(key, depth+1)
		fill(value, depth+1)
		v.SetMapIndex(key, value)
	case reflect.Struct:
		for _, field := range v.Fields() {
			fill(field, depth+1)
		}
	}
}
