package servecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/urfave/cli/v2"
	"golang.org/x/text/encoding"

	"idlemesh/cli/internal/interrupt"
	"idlemesh/cli/internal/lineedit"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/model/chattemplate"
	"idlemesh/gpu/model/protocol"
	"idlemesh/gpu/textfile"
	"idlemesh/mesh/client"
)

// RunCommand returns `meshctl run`.
func (t Commands) RunCommand() *cli.Command {
	return &cli.Command{
		Name: "run", Usage: "Chat with a language model in the terminal, without a server",
		ArgsUsage: "NAME|PUBLISHER/NAME|FILE|hf:OWNER/REPOSITORY [PROMPT…]",
		Description: "meshctl run hf:HuggingFaceTB/SmolLM2-135M-Instruct\n" +
			"meshctl run llama \"What is a ledger?\"\nmeshctl run llama \"Summarise this:\" < notes.txt\n" +
			"meshctl run smolvlm \"What is this? ./photo.jpg\"",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "system", Usage: "System prompt `TEXT`"},
			&cli.Float64Flag{Name: "temperature", Value: 0.7, Usage: "Sampling temperature `T`; 0 is greedy"},
			&cli.IntFlag{Name: "max-tokens", Usage: "Generate at most `N` tokens in each reply"},
			&cli.Uint64Flag{Name: "seed", Usage: "Sample with the seed `N`", DefaultText: "random"},
			encodingFlag("a text on stdin"),
			traceFlag(),
		}, replicaFlags()...),
		Action: term.WithOperands(1, math.MaxInt, t.runModel),
	}
}

func (t Commands) runModel(c *cli.Context, args []string) error {
	if temperature := c.Float64("temperature"); !(temperature >= 0 && temperature <= 2) || c.Int("max-tokens") < 0 {
		return term.Usage("", "run: --temperature must be between 0 and 2, and --max-tokens must not be negative")
	}
	if _, err := readReplicaFlags(c); err != nil {
		return err
	}
	encoding, err := readEncoding(c)
	if err != nil {
		return err
	}
	prompt, err := t.readPrompt(c.Context, args[1:], encoding)
	if err != nil {
		return err
	}
	model, found, err := t.localModel(c, args[0])
	if err != nil {
		return err
	}
	home, err := localnode.Home(c)
	if err != nil {
		return err
	}
	editor := lineedit.New(t.In, t.Err, filepath.Join(home, "chat-history"))
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		if !found {
			p, err := t.findPublished(ctx, c, cl, args[0])
			if err != nil {
				return err
			}
			model = p.Entry
			t.State("model", fmt.Sprintf("%v · licence %s", model.Origin, term.Clean(model.Licence)))
		}
		if model.Pipeline != nil {
			return term.Usage("meshctl serve", "run: %s is not a language model", model.Name)
		}
		bill, err := t.withSession(ctx, c, cl, sessionOptions{model: model, events: editor}, func(s session) error {
			chat := &chat{Commands: t, c: c, session: s, template: chattemplate.Probe(model.Template, model.ToolTemplate)}
			if prompt != "" {
				return chat.answer(ctx, prompt, strings.Join(args[1:], " "))
			}
			t.Hint("chat", "/? for help · Ctrl-D quits")
			return chat.converse(ctx, editor)
		})
		t.printBill(bill)
		return err
	})
}

// readPrompt joins the arguments and whatever is piped in. It returns "" if the user is to type the prompts.
func (t Commands) readPrompt(ctx context.Context, args []string, e encoding.Encoding) (string, error) {
	prompt := strings.Join(args, " ")
	var unusedEncoding error
	if e != nil {
		unusedEncoding = term.Usage("pipe the text in, or leave out --encoding",
			"run: --encoding applies only to a file or a pipe on stdin")
	}
	if term.IsTerminal(t.In) {
		return prompt, unusedEncoding
	}
	if f, ok := t.In.(*os.File); ok && prompt != "" {
		// A socket or a device that a parent process has left open would never end.
		if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() && info.Mode()&os.ModeNamedPipe == 0 {
			return prompt, unusedEncoding
		}
	}
	piped, err := t.readPiped(ctx)
	if ctx.Err() != nil {
		return "", ctx.Err()
	} else if err != nil {
		return "", term.Usage("pipe in a shorter text", "run: standard input: %v", err)
	}
	if piped, err = textfile.Decode(piped, e); err != nil {
		return "", term.Usage("", "run: standard input: %v", err)
	}
	switch prompt = strings.TrimSpace(prompt + "\n\n" + string(piped)); {
	case prompt == "":
		return "", term.Usage("pass one as an argument, or pipe one in", "run: there is no prompt")
	case !utf8.ValidString(prompt):
		return "", term.Usage("convert it first", "run: the prompt is not UTF-8 text")
	}
	return prompt, nil
}

// readPiped reads standard input to its end, and says so if that takes a while. Giving up instead would lose the text
// of a slow command. If ctx is cancelled, the reading goroutine is left to end with the process.
func (t Commands) readPiped(ctx context.Context) ([]byte, error) {
	var piped []byte
	done := make(chan error, 1)
	go func() {
		var err error
		piped, err = term.ReadAll(t.In, protocol.LargestPrompt)
		done <- err
	}()
	for slow := time.After(500 * time.Millisecond); ; {
		select {
		case err := <-done:
			return piped, err
		case <-slow:
			t.State("waiting", "for the end of standard input, which is part of the prompt · to skip it: < "+os.DevNull)
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// A chat is a conversation with a session's model.
type chat struct {
	Commands
	session
	c        *cli.Context
	template *chattemplate.Profile
	turns    []chattemplate.Message // the user's and the model's, in turn
}

// converse answers each message that the user types, until the end of the input.
func (ch *chat) converse(ctx context.Context, editor *lineedit.Editor) error {
	for {
		text, err := editor.ReadMessage(ctx)
		switch {
		case err == io.EOF:
			fmt.Fprintln(ch.Err)
			return nil
		case err == lineedit.ErrDiscarded:
			ch.Hint("chat", "Ctrl-D or /bye quits")
		case err != nil || text == "/bye" || text == "/exit" || text == "/quit":
			return err
		case text == "/?" || text == "/help":
			fmt.Fprint(ch.Err, chatHelp)
		case text == "/clear":
			ch.turns = nil
		case text != "":
			if err := ch.answerUntilInterrupted(ctx, text); err != nil {
				return err
			}
		}
	}
}

const chatHelp = `  /clear         Forget the conversation
  /bye, Ctrl-D   Quit
  Ctrl-C         Stop the reply, or discard the message
  Up, Down       Recall earlier messages; one that starts with a space is not saved
  """            Start and end a message of several lines
  ./photo.jpg    Attach an image, if the model takes images
`

// answerUntilInterrupted returns only the errors that end the conversation.
func (ch *chat) answerUntilInterrupted(ctx context.Context, prompt string) error {
	step, done := interrupt.Step(ctx)
	defer done()
	switch err := ch.answer(step, prompt, prompt); {
	case err == nil || ctx.Err() != nil:
		return err
	case step.Err() != nil:
		fmt.Fprint(ch.Err, "\r") // The next line overwrites the ^C that the terminal has echoed.
		ch.State("stopped", "the conversation is kept · Ctrl-D quits")
	case term.Status(err) == 2:
		ch.PrintError(err)
	default:
		return err
	}
	return nil
}

// answer streams the reply to a prompt. It forgets the oldest turns if the conversation outgrows the context.
// Typed is the start of the prompt, without any piped text.
func (ch *chat) answer(ctx context.Context, prompt, typed string) error {
	prompt, err := ch.attachImages(prompt, typed)
	if err != nil {
		return err
	}
	plain := ch.c.String("output") != "json" && ch.c.String("output") != "yaml"
	out := io.Discard
	if plain {
		out = term.Foreign(ch.Out)
	}
	show := func(text []byte) { out.Write(text) }
	turns := ch.turns
	a, err := ch.reply(ctx, turns, prompt, show)
	for errors.Is(err, errTooLong) && len(turns) > 0 {
		turns = turns[2:]
		a, err = ch.reply(ctx, turns, prompt, show)
	}
	if a.Text != "" {
		fmt.Fprintln(out)
	}
	if errors.Is(err, errTooLong) {
		return term.Usage("shorten it, or "+ch.model.ContextAdvice(a.Usage.Prompt),
			"run: the prompt does not fit in the context of %d tokens", ch.model.Context)
	} else if err != nil && (ctx.Err() == nil || a.Text == "") {
		return cmp.Or(ctx.Err(), err)
	}
	if len(turns) < len(ch.turns) {
		ch.State("context", fmt.Sprintf("full; forgot the oldest %d messages", len(ch.turns)-len(turns)))
	}
	if a.Finish == "length" && a.Usage.Completion != ch.c.Int("max-tokens") {
		ch.State("context", fmt.Sprintf("full; the reply was cut at %d tokens", ch.model.Context))
	}
	ch.turns = append(turns, chattemplate.Message{Role: "user", Content: prompt},
		chattemplate.Message{Role: "assistant", Content: a.Text})
	if err != nil { // The user has read the interrupted reply, so it stays in the conversation.
		return ctx.Err()
	}
	usage := fmt.Sprintf("%d + %d tokens · %.1f tokens/s", a.Usage.Prompt, a.Usage.Completion, a.PerSecond)
	if !term.InTeam(ch.c) {
		usage += fmt.Sprintf(" · %.9f cr for this reply", a.Usage.Cost)
	}
	ch.Hint("usage", usage)
	_, err = ch.Encode(ch.c, a)
	return err
}

// reply generates the reply to a prompt that follows some turns.
func (ch *chat) reply(
	ctx context.Context, turns []chattemplate.Message, prompt string, onText func([]byte),
) (completion, error) {
	in, err := adaptedRequest(ch.template, ch.c.String("system"), turns, prompt)
	if err != nil {
		return completion{}, term.Usage("", "run: %s", term.Clean(err.Error()))
	}
	r := protocol.Request{Messages: in.Messages, MaxTokens: ch.c.Int("max-tokens")}
	if err := ch.addImages(ctx, &r, in.Images); err != nil {
		return completion{}, err
	}
	r.Sampling = protocol.Sampling{Seed: rand.Uint64(), Temperature: float32(ch.c.Float64("temperature"))}
	if ch.c.IsSet("seed") {
		r.Sampling.Seed = ch.c.Uint64("seed")
	}
	return ch.complete(ctx, r, onText)
}

// adaptedRequest adapts a conversation to a template as serve does, because some templates drop the system message.
func adaptedRequest(
	template *chattemplate.Profile, system string, turns []chattemplate.Message, prompt string,
) (chattemplate.Prepared, error) {
	var c chattemplate.Conversation
	if system != "" {
		c.Messages = []chattemplate.Message{{Role: "system", Content: system}}
	}
	c.Messages = append(append(c.Messages, turns...), chattemplate.Message{Role: "user", Content: prompt})
	return template.Prepare(c, time.Now())
}
