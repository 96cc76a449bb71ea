package plugin

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/plugins/sdk"
)

// The limits for the files, directories and archives of one command together. Nothing in an archive is unpacked to a path that
// the archive chooses: fleet reads the plugins into memory, and uses only their base names.
const (
	maxSourceEntries = 1000
	maxSourceBytes   = 1 << 30
	// maxTarHeaderBytes is what an archive may contain besides its files.
	maxTarHeaderBytes = 16 << 20
)

// Builds holds the programs of one plugin, for any number of platforms.
type Builds struct {
	FileName string // fleet-KIND-NAME
	files    []buildFile
}

// Name returns KIND-NAME.
func (b Builds) Name() string { return strings.TrimPrefix(b.FileName, "fleet-") }

// sourceReader collects the plugins in a vendor's files.
type sourceReader struct {
	filesByName map[string][]buildFile
	notes       []string
	entries     int
	bytes       int64
}

// ReadSources reads the plugins in files, directories and .tar.gz archives, and returns them sorted by name. Each note explains a
// program that it skipped. It runs nothing.
func ReadSources(paths []string) (plugins []Builds, notes []string, err error) {
	r := &sourceReader{filesByName: map[string][]buildFile{}}
	for _, source := range paths {
		if err := r.readSource(source); err != nil {
			return nil, r.notes, err
		}
	}

	plugins = r.plugins()
	if len(plugins) == 0 {
		return nil, r.notes, fault.Usagef("found no plugin to install").WithHint(fileNameRule)
	}
	return plugins, r.notes, nil
}

// ReadTar reads the plugins in an uncompressed archive, such as the output of Builds.WriteTar.
func ReadTar(archive io.Reader) ([]Builds, error) {
	r := &sourceReader{filesByName: map[string][]buildFile{}}
	if err := r.readTar("archive", archive); err != nil {
		return nil, err
	}
	return r.plugins(), nil
}

// WriteTar writes the builds as an uncompressed archive.
func (b Builds) WriteTar(w io.Writer) error {
	archive := tar.NewWriter(w)
	for i, f := range b.files {
		header := &tar.Header{Name: fmt.Sprint(i, "/", b.FileName), Mode: 0o755, Size: int64(len(f.program))}
		if err := archive.WriteHeader(header); err != nil {
			return err
		}
		if _, err := archive.Write(f.program); err != nil {
			return err
		}
	}
	return archive.Close()
}

const fileNameRule = "a plugin's file name has the form fleet-KIND-NAME, where KIND is transport, service or probe"

func (r *sourceReader) readSource(source string) error {
	name := filepath.Base(source)
	info, err := os.Stat(source)
	switch {
	case err == nil && info.IsDir():
		return r.readDir(source)
	case strings.HasSuffix(name, ".tar.gz"), strings.HasSuffix(name, ".tgz"):
		return r.readArchive(source)
	case !isPluginName(name) && !isSubcommandName(name):
		return errNotPluginName(name)
	case err != nil:
		return fmt.Errorf("cannot read %s: %s", source, errorTextWithoutPath(err))
	}

	return r.add(source, info.Size(), true, func() ([]byte, error) { return readPluginFile(source) })
}

func (r *sourceReader) readDir(dir string) error {
	return fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		file := filepath.Join(dir, name)
		switch {
		case err != nil:
			return fmt.Errorf("cannot read %s: %s", file, errorTextWithoutPath(err))
		case entry.IsDir():
			return r.charge(file, 0)
		}

		var size int64 // only a plugin is read
		if info, err := os.Stat(file); err == nil && isPluginName(entry.Name()) {
			size = info.Size()
		}
		return r.add(file, size, false, func() ([]byte, error) { return readPluginFile(file) })
	})
}

func (r *sourceReader) readArchive(source string) error {
	f, _, err := openPluginFile(source)
	if err != nil {
		return fmt.Errorf("cannot read %s: %s", source, errorTextWithoutPath(err))
	}
	defer f.Close()

	unzipped, err := gzip.NewReader(f)
	if err != nil {
		return fmt.Errorf("cannot read %s: %w", source, err)
	}
	if err := r.readTar(source, unzipped); err != nil {
		return err
	}

	if _, err := io.Copy(io.Discard, io.LimitReader(unzipped, maxTarHeaderBytes)); err != nil { // the checksum is at the end
		return fmt.Errorf("cannot read %s: %w", source, err)
	}
	return nil
}

func (r *sourceReader) readTar(source string, stream io.Reader) error {
	archive := tar.NewReader(io.LimitReader(stream, maxSourceBytes+maxTarHeaderBytes))
	for {
		header, err := archive.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return fmt.Errorf("cannot read %s: %w", source, err)
		}

		shown := source + ":" + printable.EscapeAndTruncate(path.Dir(header.Name), 200) + "/" + printable.Line(path.Base(header.Name))
		if header.Typeflag == tar.TypeDir {
			err = r.charge(shown, 0)
		} else {
			err = r.add(shown, header.Size, false, func() ([]byte, error) { return readTarProgram(header, archive) })
		}
		if err != nil {
			return err
		}
	}
}

func readTarProgram(header *tar.Header, content io.Reader) ([]byte, error) {
	if header.Typeflag != tar.TypeReg {
		return nil, errors.New("a plugin in an archive must be a regular file, not a link")
	}
	if header.Size > maxPluginSize {
		return nil, fmt.Errorf("it is larger than %s", printable.Size(maxPluginSize))
	}
	return io.ReadAll(content)
}

// charge counts one entry against the limits.
func (r *sourceReader) charge(shown string, size int64) error {
	r.entries++
	if r.entries > maxSourceEntries {
		return fault.Usagef("too many files and directories at %s (limit %d)", shown, maxSourceEntries)
	}
	if size < 0 || size > maxSourceBytes-r.bytes {
		return fault.Usagef("the files are too large at %s (limit %s in total)", shown, printable.Size(maxSourceBytes))
	}

	r.bytes += size
	return nil
}

// add takes a file if it is a plugin, and ignores a file that is no program of fleet's.
func (r *sourceReader) add(file string, size int64, isNamedByUser bool, read func() ([]byte, error)) error {
	if err := r.charge(file, size); err != nil {
		return err
	}

	name := filepath.Base(file)
	if isSubcommandName(name) {
		note := fmt.Sprintf("skipped %s: it is a subcommand, not a plugin; copy it to a directory on your PATH", name)
		if !slices.Contains(r.notes, note) {
			r.notes = append(r.notes, note)
		}
	}
	if !isPluginName(name) {
		return nil
	}

	program, err := read()
	if err != nil {
		return fmt.Errorf("cannot read %s: %w", file, err)
	}

	r.filesByName[name] = append(r.filesByName[name], buildFile{path: file, program: program, isNamedByUser: isNamedByUser})
	return nil
}

// plugins groups the files. A vendor may build for more platforms than fleet supports, so it skips those builds.
func (r *sourceReader) plugins() (all []Builds) {
	for _, name := range slices.Sorted(maps.Keys(r.filesByName)) {
		files := r.filesByName[name]
		b := Builds{FileName: name}
		for _, f := range files {
			if len(files) > 1 && !f.isNamedByUser && platformOf(f.program) == "" {
				r.notes = append(r.notes, "skipped "+f.path+": it is not a program for a platform that fleet supports")
				continue
			}
			b.files = append(b.files, f)
		}

		if len(b.files) > 0 {
			all = append(all, b)
		}
	}
	return all
}

func isPluginName(file string) bool {
	_, _, ok := sdk.ParseFileName(file)
	return ok
}

// isSubcommandName reports whether a file is named fleet-NAME, and is neither a misnamed plugin nor a companion such as a
// checksum.
func isSubcommandName(file string) bool {
	name, hasPrefix := strings.CutPrefix(file, "fleet-")
	kind, _, hasKind := strings.Cut(name, "-")
	isPluginKind := hasKind && isPluginName("fleet-"+kind+"-x")
	isBareWord := name != "" && !strings.Contains(name, ".")
	return hasPrefix && isBareWord && !isPluginKind
}

func errNotPluginName(file string) error {
	return fault.Usagef("the file name %q must have the form fleet-KIND-NAME, where KIND is transport, service or probe", file).
		WithHint("to install several builds, name their directory or a .tar.gz")
}
