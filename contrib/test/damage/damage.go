// Package damage spoils a file in the ways that a failing disk does, for tests of recovery. It knows nothing about
// what the file means.
package damage

import "os"

// Kinds are the faults of one file, by name. Each takes the file's path and its present content.
var Kinds = map[string]func(file string, content []byte) error{
	"empty":   func(file string, _ []byte) error { return os.Truncate(file, 0) },
	"cut":     func(file string, content []byte) error { return os.Truncate(file, int64(len(content)/2)) },
	"missing": func(file string, _ []byte) error { return os.Remove(file) },
	"flipped": flip,
}

// flip changes the lowest bit of the middle byte, which often leaves a text that parses. It writes only that byte, so
// a running agent never sees the file empty.
func flip(file string, content []byte) error {
	f, err := os.OpenFile(file, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	middle := len(content) / 2
	_, err = f.WriteAt([]byte{content[middle] ^ 1}, int64(middle))
	return err
}
