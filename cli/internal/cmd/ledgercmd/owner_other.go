//go:build !unix

package ledgercmd

// returnToOwner does nothing, because new files inherit the access rights of the home.
func returnToOwner(string, string) error { return nil }
