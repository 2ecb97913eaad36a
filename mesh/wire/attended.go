package wire

import "time"

// AttendedLabel is the key of a job label, with any nonempty value, for a job that is useless without its client. The
// gateway cancels such a job once nobody has watched it for MaxUnattended. Earlier releases ignore the label.
const AttendedLabel = "idlemesh/attended"

// MaxUnattended is long enough for a client to change its network or its gateway, and for a user to repeat a command.
const MaxUnattended = 3 * time.Minute
