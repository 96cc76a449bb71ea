package sshconfig

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"syscall"
)

// scannedFile is what the cache key needs of a configuration file.
type scannedFile struct {
	stamp              fileStamp
	digest             string         // of the content, the owner and the mode
	cacheRelevantLines []numberedLine // those that matter beyond their text
}

type numberedLine struct {
	number int
	text   string
}

// scanFileCached is like scanFile, but reads a file only once for all hosts of a command. "now" is the file's current metadata.
func (c *Cache) scanFileCached(path string, now fs.FileInfo) (*scannedFile, error) {
	if c == nil {
		return scanFile(path)
	}

	c.scanMu.Lock()
	defer c.scanMu.Unlock()

	current, _ := stampOf(now)
	if known := c.scannedByPath[path]; known != nil && known.stamp == current {
		return known, nil
	}

	stableBefore := c.now().Add(-minFileAgeToCache).UnixNano()
	text, err := scanFile(path)
	if err == nil && max(text.stamp.ctime, text.stamp.mtime) <= stableBefore { // a newer file can change and keep its stamp
		if c.scannedByPath == nil || len(c.scannedByPath) >= maxFiles {
			c.scannedByPath = map[string]*scannedFile{}
		}
		c.scannedByPath[path] = text
	}

	return text, err
}

// affectsCacheKey reports whether cacheInputs.hashLineDependencies has anything to do with a line.
func affectsCacheKey(line string) bool {
	bare := strings.ToLower(strings.TrimLeft(quoteStripper.Replace(line), whitespace+"="))
	return strings.ContainsAny(bare, "$~") || strings.HasPrefix(bare, "match") || strings.HasPrefix(bare, "include") || strings.HasPrefix(bare, "loglevel")
}

// scanFile reads a regular file.
func scanFile(path string) (*scannedFile, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, notCacheableError("cannot read " + path)
	}
	defer f.Close()

	st, err := f.Stat()
	if err != nil {
		return nil, err
	}

	s, ok := stampOf(st)
	if !ok {
		return nil, notCacheableError("this file system does not report inode numbers")
	}

	content, err := io.ReadAll(io.LimitReader(f, maxFileSize+1))
	switch {
	case err != nil:
		return nil, notCacheableError("cannot read " + path)
	case len(content) > maxFileSize:
		return nil, notCacheableError(path + " is too large")
	case bytes.IndexByte(content, 0) >= 0:
		return nil, notCacheableError(path + " contains a NUL byte")
	}

	sum := sha256.Sum256(content)
	text := &scannedFile{stamp: s, digest: fmt.Sprintf("%s %d %x", st.Mode(), st.Sys().(*syscall.Stat_t).Uid, sum)}
	for i, line := range strings.Split(string(content), "\n") {
		if affectsCacheKey(line) {
			text.cacheRelevantLines = append(text.cacheRelevantLines, numberedLine{number: i + 1, text: line})
		}
	}

	return text, nil
}
