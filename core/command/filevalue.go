package command

import (
	"os"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/secret"
)

// CI systems keep secrets in variables, so people give a file's content where its path belongs. Errors and hints quote paths,
// and end up in logs. No command therefore gets such a value: the checks here cover every flag whose usage says `FILE`.

// SecretPlaceholder replaces a secret in the environment of a child process. It counts as content.
const SecretPlaceholder = "[secret]"

// IsSecretInsteadOfPath reports whether a value that should be a path looks like the content of a secret file.
func IsSecretInsteadOfPath(value string) bool {
	if !looksLikeSecretContent(value) {
		return false
	}
	_, err := os.Lstat(value)
	return err != nil
}

func looksLikeSecretContent(value string) bool {
	if value == SecretPlaceholder || strings.HasPrefix(value, "Zmlf") { // an invitation in base64
		return true
	}
	isURL := strings.Contains(value, "://") // of a proxy or a database
	return isURL || strings.Contains(value, "\n") || strings.Contains(value, "password=") || secret.ContainsKeyOrToken(value)
}

// ContentAsPathError returns the error for a flag or variable whose value IsSecretInsteadOfPath.
func ContentAsPathError(name string) *fault.Error {
	return fault.Usagef("%s must be a file path, not the file's contents; the value is not shown, because it may be secret", name).
		WithHint("write the value to a file with mode 0600, and pass that file's path")
}

// isSecretInsteadOfPath reports whether the flag names a file, and the value is content.
func (f *Flag) isSecretInsteadOfPath(value string) bool {
	return strings.Contains(f.usage, "`FILE`") && !strings.HasPrefix(value, "pkcs11:") && IsSecretInsteadOfPath(value)
}

// rejectContentAsPath checks the values from the environment and the configuration. invocation.consumeFlag checks the command line.
func (c *Call) rejectContentAsPath() error {
	for _, f := range c.invocation.acceptedFlags {
		source := c.flagSources[f.name]
		if source == FromEnv && f.isSecretInsteadOfPath(c.flagValues.String(f.name)) {
			return ContentAsPathError(f.envVar)
		}
		if source == FromConfig && f.isSecretInsteadOfPath(c.flagValues.String(f.name)) {
			return ContentAsPathError(strings.ReplaceAll(f.name, "-", "_") + " in the configuration")
		}
	}
	return nil
}

// rejectSecretArgument refuses a secret in the place of a path or a URL, as in fleet login "$INVITATION".
func (inv *invocation) rejectSecretArgument(word string) error {
	takesPlace := strings.Contains(inv.leaf.ArgsUsage, "FILE") || strings.Contains(inv.leaf.ArgsUsage, "URL")
	if takesPlace && secret.ContainsKeyOrToken(word) && IsSecretInsteadOfPath(word) {
		return errSecretArgument()
	}
	return nil
}

func errSecretArgument() error {
	return fault.Usagef("an argument looks like a secret, so it is not shown").WithHint("commands read secrets only from files")
}
