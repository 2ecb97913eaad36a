package contract

// These name the files of the tensor service, which docs/internals/tensor-service.md describes.
const (
	RequestsFile = ModelFile + ".requests"
	RepliesFile  = ModelFile + ".replies"
	JournalFile  = ModelFile + ".journal"
	HeldFile     = ModelFile + ".held"
)

// These start a message and a JournalFile.
const (
	MessageMagic = "IMTMESG1"
	JournalMagic = "IMTJRNL1"
)

const (
	// WordBytes is the size of each number in a command. Strings and elements are padded to a multiple of this size.
	WordBytes = 8
	// MaxCommandBytes limits the commands of one message, which include its graphs and its host inputs.
	MaxCommandBytes = 128 << 20
)

// These are the first words of the commands.
const (
	CommandDefine = iota + 1
	CommandForget
	CommandLoad
	CommandCreate
	CommandWrite
	CommandRun
	CommandRead
	CommandFree
	CommandDiscard
	CommandExpand
)

const (
	// PaletteSize is the number of elements in each table of CommandExpand.
	PaletteSize = 256
	// MinPlane is the fewest consecutive elements that share one of those tables. Each such plane takes a kernel call.
	MinPlane = 256
)

// These are the values of ReplyTrailer.Status.
const (
	ReplyComplete = iota
	ReplyFull     // the last record is incomplete, and the commands after its read were not executed
	ReplyFailed
)

// These are the values of JournalHeader.Condition.
const (
	StateIntact    = iota
	StateTorn      // a command has failed after it had begun to change tensors
	StateDiscarded // the client has finished
)

// A MessageHeader is followed by the commands, and then by the elements of all writes among them.
type MessageHeader struct {
	Magic        [8]byte
	CommandBytes uint64
	// Request is the number of the message's request, counting from 1. Zero fits any number.
	Request uint64
	// Checksum is the checksum of the whole request.
	Checksum uint64
	// EndsRequest is 1 in a request's last message.
	EndsRequest uint64
}

// A RecordHeader starts a part of a tensor in a reply. The length of each axis and the elements follow it.
type RecordHeader struct {
	Tensor, Type, Axes uint64
	First, Length      uint64 // in elements
}

// A ReplyTrailer ends a reply. The records, the name of the failed node and the reason precede it.
type ReplyTrailer struct {
	Status uint64
	// IsJournaled is 1 if the journal has all records of the request so far.
	IsJournaled uint64
	// Graph is the number of the graph in a failed command, or -1.
	Graph int64
	// Request is the number of the unfinished request, and Changes counts its commands that have changed tensors.
	Request, Changes       uint64
	NodeBytes, ReasonBytes uint64
}

// A JournalHeader is followed by an entry for each request that has ended.
type JournalHeader struct {
	Magic     [8]byte
	Condition uint64
	// Changes counts the commands of an unfinished request that have loaded, created, written or computed tensors.
	Changes uint64
	// Checksum is the checksum of the unfinished request.
	Checksum uint64
}

// A JournalEntry is followed by the records of its request's replies.
type JournalEntry struct {
	Checksum uint64
	// RecordBytes is -1 if the records were too large to keep.
	RecordBytes int64
}
