package sshconfig

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const (
	// maxIncludeDepth is the maximum depth of nested Includes in ssh.
	maxIncludeDepth = 16
	// maxFiles limits both the number of configuration files and the number of entries in a directory.
	// maxFileSize is the maximum file size in bytes.
	maxFiles    = 512
	maxFileSize = 1 << 20
	// minFileAgeToCache is the minimum time since the last change to any input file before ssh's output may be cached.
	// It exceeds the timestamp resolution of any file system.
	minFileAgeToCache = 3 * time.Second
)

// systemFiles determine the libraries that ssh loads, the default SSH port, and the home directories. Not
// every system has all of these files.
var systemFiles = []string{"/etc/ld.so.cache", "/etc/ld.so.preload", "/etc/nsswitch.conf", "/etc/passwd", "/etc/services"}

// systemEnvPrefixes are name prefixes for the environment variables that ssh's libraries read.
var systemEnvPrefixes = []string{"LD_", "DYLD_", "OPENSSL_", "LC_", "LANG", "LOCPATH", "POSIXLY_CORRECT", "HOME="}

// cacheInputs describes everything that an answer of ssh -G depends on.
type cacheInputs struct {
	cacheKey         string       // the digest of all inputs; "" if the answer must not be cached
	defaultsCacheKey string       // the digest of the ssh program, the account and the system
	whyNotCacheable  string       // why the answer must not be cached
	defaults         *sshDefaults // nil if ssh's defaults are not cached

	files        map[fileID]*configFile
	stamps       map[string]fileStamp // metadata of each file and directory that was read, by path
	setsLogLevel bool                 // the configuration or an option sets LogLevel

	cache           *Cache
	hasher          hash.Hash
	environ         []string
	filesReadCount  int       // how many configuration files were read, counting repeats
	systemConfigDir string    // the directory of the system's configuration
	expander        *expander // expands the names of included files
}

func newCacheInputs(environ []string) *cacheInputs {
	return &cacheInputs{hasher: sha256.New(), environ: environ, files: map[fileID]*configFile{}, stamps: map[string]fileStamp{}}
}

// mayRunMatchExec reports whether the configuration contains a Match exec, or is not fully known.
func (c *cacheInputs) mayRunMatchExec() bool {
	for _, f := range c.files {
		if f.matchExecCount > 0 {
			return true
		}
	}
	return c.cacheKey == ""
}

// fileID is the device and the inode of a file.
type fileID [2]uint64

// configFile is a configuration file.
type configFile struct {
	sshMaySkip     bool // ssh may skip this file, depending on how it expands an Include path
	matchExecCount int  // how many Match exec criteria the file contains
	readBySSH      bool // ssh reported reading this file
}

// fileStamp holds the metadata used to detect that a file was modified or replaced.
type fileStamp struct {
	id           fileID
	ctime, mtime int64 // in nanoseconds
	size         int64
	missing      bool
}

func stampOf(st fs.FileInfo) (fileStamp, bool) {
	sys, ok := st.Sys().(*syscall.Stat_t)
	if !ok {
		return fileStamp{}, false
	}
	return fileStamp{id: fileID{uint64(sys.Dev), sys.Ino}, ctime: changeTime(sys), mtime: st.ModTime().UnixNano(), size: st.Size()}, true
}

// notCacheableError is the reason why an answer must not be cached.
type notCacheableError string

func (e notCacheableError) Error() string { return string(e) }

func (c *cacheInputs) addToDigest(parts ...string) {
	for _, p := range parts {
		fmt.Fprintf(c.hasher, "%d:", len(p))
		io.WriteString(c.hasher, p)
	}
}

func (c *cacheInputs) digest() string { return hex.EncodeToString(c.hasher.Sum(nil)) }

// hashCacheInputs reads and hashes everything that ssh's answer for a host depends on.
func (r Resolver) hashCacheInputs(program, host string, f Flags) *cacheInputs {
	v := newCacheInputs(r.environ())
	v.cache = r.Cache
	if r.Cache == nil {
		v.whyNotCacheable = "there is no cache"
		return v
	}

	err := v.hashSSHAndSystem(program)
	if err == nil {
		v.defaultsCacheKey = v.digest()
		if text, ok := r.Cache.get(v.defaultsCacheKey); ok {
			v.defaults = parseDefaults(text)
		}
		err = v.hashArgsAndConfig(r, host, f)
	}
	if err != nil {
		v.whyNotCacheable = err.Error()
		return v
	}

	v.cacheKey = v.digest()
	return v
}

// hashSSHAndSystem adds the ssh binary, the user account and the system settings to the cache key. It disables caching
// if ssh is a wrapper script, because a script's output could depend on anything.
func (c *cacheInputs) hashSSHAndSystem(program string) error {
	for _, name := range append([]string{program}, systemFiles...) {
		if err := c.recordFileStamp(name); err != nil {
			return err
		}
		c.addToDigest(name, fmt.Sprint(c.stamps[name]))
	}

	name, home := currentAccount()
	fips, _ := os.ReadFile("/proc/sys/crypto/fips_enabled") // the file does not exist on most systems
	c.addToDigest("fleet-ssh-config-3", strconv.Itoa(os.Getuid()), strconv.Itoa(os.Geteuid()), name, home, localHost(), string(fips))

	var variables []string
	for _, kv := range c.environ {
		if slices.ContainsFunc(systemEnvPrefixes, func(start string) bool { return strings.HasPrefix(kv, start) }) {
			variables = append(variables, kv)
		}
	}

	slices.Sort(variables)
	c.addToDigest(variables...)
	f, err := os.Open(program)
	if err != nil {
		return notCacheableError("cannot read the ssh program")
	}
	defer f.Close()

	head := make([]byte, 4)
	if _, err := io.ReadFull(f, head); err != nil || !hasExecutableMagic(head) {
		return notCacheableError("the ssh program is a script")
	}

	// If ssh is a symlink to a different program, such as a sandbox launcher, the output also depends on that
	// program's configuration.
	if real, err := filepath.EvalSymlinks(program); err != nil || filepath.Base(real) != "ssh" {
		return notCacheableError("the ssh program is a link to another program")
	}

	return nil
}

func hasExecutableMagic(head []byte) bool {
	for _, magic := range []string{"\x7fELF", "\xcf\xfa\xed\xfe", "\xca\xfe\xba\xbe"} {
		if bytes.HasPrefix(head, []byte(magic)) {
			return true
		}
	}
	return false
}

// recordFileStamp adds the stamp of a file to c.stamps.
func (c *cacheInputs) recordFileStamp(name string) error {
	st, err := os.Stat(name)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		c.stamps[name] = fileStamp{missing: true}
		return nil
	}
	if err != nil {
		return notCacheableError("cannot stat " + name)
	}

	s, ok := stampOf(st)
	if !ok {
		return notCacheableError("this file system does not report inode numbers")
	}

	c.stamps[name] = s
	return nil
}

// hashArgsAndConfig adds the ssh -G arguments and the configuration files to the digest.
func (c *cacheInputs) hashArgsAndConfig(r Resolver, host string, f Flags) error {
	name, home := currentAccount()
	c.systemConfigDir = "/etc/ssh"
	if c.defaults != nil {
		home = cmp.Or(homeFromKnownHosts(c.defaults.dump.firstValue("userknownhostsfile")), home)
		if known := splitFileList(c.defaults.dump.firstValue("globalknownhostsfile"))[0]; filepath.IsAbs(known) {
			c.systemConfigDir = filepath.Dir(known)
		}
	}

	c.expander = &expander{alias: host, hostName: host, remoteUser: cmp.Or(f.User, name), port: cmp.Or(f.Port, 22),
		lastJumpHost: f.ProxyJump, localUser: name, home: home,
		localHost: localHost(), lookupEnv: func(name string) (string, bool) { return lookupVariable(c.environ, name) }, supportsJumpToken: true}
	c.addToDigest(host, home, c.systemConfigDir)
	c.addToDigest(f.Args()...)
	for _, a := range f.Args() {
		c.hashReferencedEnvVars(a)
	}

	for _, o := range f.Options {
		if err := c.hashLineDependencies(o, lineSource{includeDepth: -1}, &configFile{}); err != nil {
			return fmt.Errorf("-o %s: %w", o, err)
		}
	}

	for _, i := range f.IdentityFiles {
		// The answer depends on whether an identity file exists, because ssh prints a warning if it is
		// missing.
		path, err := c.expander.expandTilde(i)
		if err != nil {
			return err
		}
		if path, err = r.absPath(path); err != nil {
			return err
		}
		_, err = os.Stat(path)
		c.addToDigest(fmt.Sprint(err))
	}

	if f.ConfigFile != "" {
		if isNone(f.ConfigFile) {
			return nil
		}
		path, err := r.absPath(f.ConfigFile)
		if err != nil {
			return err
		}
		return c.hashFileAndIncludes(path, lineSource{isUserConfig: true})
	}

	if !filepath.IsAbs(home) {
		return notCacheableError("the account's home directory is unknown")
	}
	if err := c.hashFileAndIncludes(filepath.Join(home, ".ssh", "config"), lineSource{isUserConfig: true}); err != nil {
		return err
	}

	system := c.systemConfigDir + "/ssh_config"
	if err := c.hashFileAndIncludes(system, lineSource{}); err != nil {
		return err
	}
	if c.defaults == nil && c.stamps[system].missing {
		return notCacheableError("the location of the system-wide ssh_config is not known yet")
	}

	return nil
}

// lineSource describes where a configuration line comes from.
type lineSource struct {
	isUserConfig bool // the file is part of the person's configuration, not the system's
	sshMaySkip   bool // ssh may skip the file, depending on how it expands an Include path
	includeDepth int  // the Include nesting depth, or -1 for a line given with -o
}

// hashFileAndIncludes adds a configuration file, and every file that it includes, to the digest.
func (c *cacheInputs) hashFileAndIncludes(path string, in lineSource) error {
	if c.filesReadCount++; in.includeDepth > maxIncludeDepth || c.filesReadCount > maxFiles {
		return notCacheableError("there are too many configuration files")
	}

	text, err := c.scanAndHashFile(path)
	if err != nil || text == nil {
		return err
	}

	id := c.stamps[path].id
	f := &configFile{sshMaySkip: in.sshMaySkip && (c.files[id] == nil || c.files[id].sshMaySkip)}
	c.files[id] = f
	for _, line := range text.cacheRelevantLines {
		if err := c.hashLineDependencies(line.text, in, f); err != nil {
			return fmt.Errorf("%s line %d: %w", path, line.number, err)
		}
	}

	return nil
}

// scanAndHashFile scans a file, and adds its content, owner and mode to the digest. A missing file is
// recorded in the digest too.
func (c *cacheInputs) scanAndHashFile(path string) (*scannedFile, error) {
	if path == "/dev/null" {
		c.addToDigest("empty", path)
		return nil, nil
	}

	// Check the file type first, because reading a pipe would consume data that is meant for ssh.
	st, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		c.stamps[path] = fileStamp{missing: true}
		c.addToDigest("missing", path)
		return nil, nil
	}
	if err != nil {
		return nil, notCacheableError("cannot stat " + path)
	}

	if !st.Mode().IsRegular() {
		return nil, notCacheableError(path + " is not a regular file")
	}

	text, err := c.cache.scanFileCached(path, st)
	if err != nil {
		return nil, err
	}

	c.stamps[path] = text.stamp
	c.addToDigest("file", path, text.digest)
	return text, nil
}

// areFilesOldEnough reports whether every file was last changed more than minFileAgeToCache ago. A newer file could be
// modified again without its timestamp changing.
func (c *cacheInputs) areFilesOldEnough(now time.Time) bool {
	for _, s := range c.stamps {
		if !s.missing && now.Add(-minFileAgeToCache).UnixNano() < max(s.ctime, s.mtime) {
			return false
		}
	}
	return true
}
