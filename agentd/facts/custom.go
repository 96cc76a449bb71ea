package facts

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"unicode/utf8"

	"fleet.example/fleet/agentd/deadshare"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/textfile"
)

const (
	maxFiles    = 64
	maxFileSize = 16 << 10
)

// customReader reads the custom facts. A file on a dead share keeps its last content, so that a file server's restart does
// not change which machines a fact selects. The zero value is ready.
type customReader struct {
	lastTexts map[string]string // by file name
}

// read returns the facts in the files of dir, and says what it ignored. If several lines set one fact, the
// last line of the last file wins. Hidden files and the backups of editors do not count.
func (r *customReader) read(dir string) (facts map[string]string, ignored []string) {
	facts = map[string]string{}
	names, err := deadshare.Read(dir, listFiles)
	if errors.Is(err, deadshare.ErrHung) {
		names = slices.Sorted(maps.Keys(r.lastTexts))
		ignored = append(ignored, fmt.Sprintf("new files in %q: %v", dir, err))
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return facts, []string{err.Error()}
	}

	earlier := r.lastTexts
	r.lastTexts = map[string]string{}
	for _, name := range names {
		if strings.HasPrefix(name, ".") || textfile.IsBackupOrDisabledName(name) {
			continue
		}

		path := filepath.Join(dir, name)
		text, err := deadshare.Read(path, readSmallFile)
		if errors.Is(err, deadshare.ErrHung) {
			ignored = append(ignored, fmt.Sprintf("changes to %q: %v", path, err))
			text, err = earlier[name], nil
		}
		if err == nil {
			r.lastTexts[name] = text
			err = addFacts(facts, string(textfile.Decode([]byte(text))))
		}
		if err != nil {
			ignored = append(ignored, fmt.Sprintf("%q: %v", path, err))
		}
	}

	return facts, ignored
}

// listFiles returns the sorted names in dir.
func listFiles(dir string) ([]string, error) {
	d, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	defer d.Close()

	names, err := d.Readdirnames(maxFiles + 1)
	switch {
	case err != nil && err != io.EOF:
		return nil, err
	case len(names) > maxFiles:
		return nil, fmt.Errorf("%s has more than %d files", dir, maxFiles)
	}

	slices.Sort(names)
	return names, nil
}

// readSmallFile reads a regular file. It does not wait for the writer of a named pipe.
func readSmallFile(path string) (string, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK|syscall.O_NOCTTY, 0)
	if err != nil {
		return "", err
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return "", err
	}
	if !info.Mode().IsRegular() {
		return "", errors.New("it is not a regular file")
	}

	text, err := io.ReadAll(io.LimitReader(f, maxFileSize+1))
	if len(text) > maxFileSize {
		return "", fmt.Errorf("it is longer than %d bytes", maxFileSize)
	}

	return string(text), err
}

// addFacts adds the K=V lines of text to facts. It skips a bad line, and returns the error of the first. The error
// does not quote the line, which could be a secret that somebody wrote to the wrong file.
func addFacts(facts map[string]string, text string) (first error) {
	number := 0
	for line := range strings.Lines(strings.TrimPrefix(text, "\ufeff")) {
		number++
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		err := addFact(facts, line)
		if err != nil && first == nil {
			first = fmt.Errorf("line %d %w", number, err)
		}
	}

	return first
}

func addFact(facts map[string]string, line string) error {
	key, value, found := strings.Cut(line, "=")
	key = strings.TrimSpace(key)
	value = strings.TrimSpace(value)

	_, known := facts[key]
	switch {
	case !found || wire.CheckName(key) != nil:
		return errors.New(`is not K=V with a key of letters, digits, ".", "_" and "-"`)
	case wire.IsBuiltInFact(key):
		return fmt.Errorf("sets %s, which agentd detects itself", key)
	case utf8.RuneCountInString(value) > wire.MaxFactValue:
		return fmt.Errorf("has a value of more than %d characters", wire.MaxFactValue)
	case !utf8.ValidString(value) || strings.ContainsFunc(value, func(c rune) bool { return !strconv.IsPrint(c) }):
		return errors.New("has a value that is not printable UTF-8 text")
	case value == "":
		delete(facts, key)
	case !known && len(facts) == wire.MaxCustomFacts:
		return fmt.Errorf("exceeds the limit of %d facts", wire.MaxCustomFacts)
	default:
		facts[key] = value
	}

	return nil
}
