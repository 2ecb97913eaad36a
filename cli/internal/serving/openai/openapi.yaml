openapi: 3.1.0
info:
  title: meshctl serve
  version: "1"
  description: The subset of OpenAI's and Anthropic's APIs that Idlemesh implements. A field that is not listed here is refused, unless it is known not to change the answer. Null selects the default. The routes under /v2 follow the Open Inference Protocol and are not listed.
security: [{key: []}, {anthropicKey: []}, {}]
paths:
  /v1/models:
    get:
      summary: List the models that the API key may use
      responses:
        "200": {description: By name, content: {application/json: {schema: {$ref: "#/components/schemas/Models"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/models/{model}:
    get:
      summary: One model
      parameters: [{name: model, in: path, required: true, schema: {type: string}}]
      responses:
        "200": {description: The model, content: {application/json: {schema: {$ref: "#/components/schemas/Model"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/chat/completions:
    post:
      summary: Create a chat completion
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/ChatRequest"}}}}
      responses:
        "200": {$ref: "#/components/responses/Completion"}
        default: {$ref: "#/components/responses/Error"}
  /v1/completions:
    post:
      summary: Continue texts
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/TextRequest"}}}}
      responses:
        "200": {$ref: "#/components/responses/Completion"}
        default: {$ref: "#/components/responses/Error"}
  /v1/responses:
    post:
      summary: Create a response
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/ResponsesRequest"}}}}
      responses:
        "200":
          description: The whole answer or, with stream, server-sent events
          content:
            application/json: {schema: {$ref: "#/components/schemas/Response"}}
            text/event-stream: {schema: {$ref: "#/components/schemas/ResponseEvent"}}
        default: {$ref: "#/components/responses/Error"}
  /v1/responses/{id}:
    parameters: [{name: id, in: path, required: true, schema: {type: string}}]
    get:
      summary: A recent response of this API key
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Response"}}}}
        default: {$ref: "#/components/responses/Error"}
    delete:
      summary: Forget a response
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Deleted"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/messages:
    post:
      summary: Create a message, as in Anthropic's API
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/MessagesRequest"}}}}
      responses:
        "200":
          description: The whole answer or, with stream, server-sent events
          content:
            application/json: {schema: {$ref: "#/components/schemas/MessagesResponse"}}
            text/event-stream: {schema: {$ref: "#/components/schemas/MessagesEvent"}}
        default: {$ref: "#/components/responses/MessagesError"}
  /v1/messages/count_tokens:
    post:
      summary: Count the tokens of a message's prompt
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/MessagesRequest"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/TokenCount"}}}}
        default: {$ref: "#/components/responses/MessagesError"}
  /v1/files:
    post:
      summary: Upload the input of a batch
      requestBody: {required: true, content: {multipart/form-data: {schema: {$ref: "#/components/schemas/FileRequest"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/File"}}}}
        default: {$ref: "#/components/responses/Error"}
    get:
      summary: List this API key's files
      parameters:
        - {name: after, in: query, schema: {type: string}}
        - {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 10000}}
        - {name: purpose, in: query, schema: {enum: [batch, batch_output]}}
        - {name: order, in: query, schema: {enum: [asc, desc]}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Page"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/files/{id}:
    parameters: [{name: id, in: path, required: true, schema: {type: string}}]
    get:
      summary: One file
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/File"}}}}
        default: {$ref: "#/components/responses/Error"}
    delete:
      summary: Delete a file that no unfinished batch reads
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Deleted"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/files/{id}/content:
    parameters: [{name: id, in: path, required: true, schema: {type: string}}]
    get:
      summary: Download a file
      responses:
        "200": {description: JSON Lines, content: {application/octet-stream: {}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/batches:
    post:
      summary: Start a batch
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/BatchRequest"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Batch"}}}}
        default: {$ref: "#/components/responses/Error"}
    get:
      summary: List this API key's batches, the newest first
      parameters:
        - {name: after, in: query, schema: {type: string}}
        - {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 10000}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Page"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/batches/{id}:
    parameters: [{name: id, in: path, required: true, schema: {type: string}}]
    get:
      summary: One batch
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Batch"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/batches/{id}/cancel:
    parameters: [{name: id, in: path, required: true, schema: {type: string}}]
    post:
      summary: Stop a batch, and keep its results so far
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Batch"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/embeddings:
    post:
      summary: Create embeddings with an encoder's own pooling, or from a language model's normalized last hidden state
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/EmbedRequest"}}}}
      responses:
        "200": {description: In the order of the input, content: {application/json: {schema: {$ref: "#/components/schemas/Embeddings"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/rerank:
    post:
      summary: Sort documents by their relevance to a query
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/RerankRequest"}}}}
      responses:
        "200": {description: The most relevant first, content: {application/json: {schema: {$ref: "#/components/schemas/Ranking"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/audio/transcriptions:
    post:
      summary: Transcribe speech
      requestBody: {required: true, content: {multipart/form-data: {schema: {$ref: "#/components/schemas/SpeechRequest"}}}}
      responses:
        "200": {$ref: "#/components/responses/Transcript"}
        default: {$ref: "#/components/responses/Error"}
  /v1/audio/translations:
    post:
      summary: Translate speech into English text
      requestBody: {required: true, content: {multipart/form-data: {schema: {$ref: "#/components/schemas/SpeechRequest"}}}}
      responses:
        "200": {$ref: "#/components/responses/Transcript"}
        default: {$ref: "#/components/responses/Error"}
  /v1/images/generations:
    post:
      summary: Generate images with an exported pipeline
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/ImageRequest"}}}}
      responses:
        "200": {description: PNG files, content: {application/json: {schema: {$ref: "#/components/schemas/Images"}}}}
        default: {$ref: "#/components/responses/Error"}
components:
  securitySchemes:
    key: {type: http, scheme: bearer, description: A key from meshctl key api new. On Linux the server's own user needs none on loopback.}
    anthropicKey: {type: apiKey, in: header, name: x-api-key, description: The same key}
  responses:
    MessagesError:
      description: An error in Anthropic's format
      content: {application/json: {schema: {$ref: "#/components/schemas/MessagesError"}}}
    Completion:
      description: The whole completion or, with stream, server-sent events that end with [DONE] or an Error
      content:
        application/json: {schema: {$ref: "#/components/schemas/Completion"}}
        text/event-stream: {schema: {$ref: "#/components/schemas/Completion"}}
    Transcript:
      description: In the response_format of the request
      content:
        application/json: {schema: {$ref: "#/components/schemas/Transcript"}}
        text/plain: {schema: {type: string}}
        text/vtt: {schema: {type: string}}
    Error:
      description: 400, 401, 403, 404, 413, 429, 500 or 503
      headers: {Retry-After: {description: Seconds to wait before retrying, schema: {type: integer}}}
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
  schemas:
    Options:
      type: object
      required: [model]
      properties:
        model: {type: string}
        max_tokens: {type: integer, minimum: 1, description: Defaults to 16 for text completions and to the remaining context for chat}
        seed: {type: integer}
        temperature: {type: number, minimum: 0, maximum: 2, default: 1}
        top_p: {type: number, minimum: 0, maximum: 1, default: 1}
        top_k: {type: integer, minimum: -1}
        presence_penalty: {type: number, minimum: -2, maximum: 2}
        frequency_penalty: {type: number, minimum: -2, maximum: 2}
        logit_bias: {type: object, additionalProperties: {type: number, minimum: -100, maximum: 100}}
        stop: {type: [string, array], items: {type: string}, maxItems: 256}
        stream: {type: boolean}
        stream_options:
          type: object
          properties:
            include_usage: {type: boolean, description: Send a final chunk with the usage}
            continuous_usage_stats: {type: boolean, description: Include the usage so far in every chunk}
    ChoicesOptions:
      $ref: "#/components/schemas/Options"
      properties:
        "n": {type: integer, minimum: 1, maximum: 16, default: 1, description: At most 128 over all prompts}
        response_format:
          properties:
            type: {enum: [text, json_object, json_schema]}
            schema: {description: A JSON Schema for json_object}
            json_schema: {required: [schema], properties: {strict: {type: boolean}}}
        guided_json: {description: A strict JSON Schema}
        guided_regex: {type: string, description: A regular expression that the whole answer matches}
        guided_choice: {type: array, items: {type: string}}
    Content:
      description: Text, or parts of text, images or reasoning. Anthropic's messages also have tool_use and tool_result
      type: [string, array, "null"]
      items:
        properties:
          type: {type: string}
          text: {type: string}
          image_url:
            description: For the types image_url and input_image. A string stands for the url
            type: [object, string]
            properties:
              url: {$ref: "#/components/schemas/ImageURL"}
              detail: {$ref: "#/components/schemas/ImageDetail"}
          detail: {$ref: "#/components/schemas/ImageDetail"}
          source:
            description: For Anthropic's type image
            properties:
              type: {enum: [base64, url]}
              data: {type: string, contentEncoding: base64}
              url: {$ref: "#/components/schemas/ImageURL"}
    ImageURL:
      description: A base64 data URL of a JPEG, PNG, WebP or GIF, of a HEIC or AVIF if the server has a decoder, or with --fetch-images a public HTTP URL
      type: string
    ImageDetail: {enum: [auto, low, high, original], description: "With low, an image is not split into tiles"}
    Function:
      required: [name]
      properties:
        name: {type: string}
        description: {type: string}
        parameters: {description: A JSON Schema}
        strict: {type: boolean, description: Enforce the schema even if the model chooses whether to call}
    Format:
      properties: {type: {enum: [text, json_object, json_schema]}, schema: {}, strict: {type: boolean}}
    Effort: {enum: [none, minimal, low, medium, high, xhigh, max]}
    Reasoning:
      properties: {effort: {$ref: "#/components/schemas/Effort"}, enabled: {type: boolean}, max_tokens: {type: integer}}
    ToolChoice: {anyOf: [{enum: [none, auto, required]}, {type: object, description: One function or allowed_tools}]}
    ChatRequest:
      $ref: "#/components/schemas/ChoicesOptions"
      required: [messages]
      properties:
        messages:
          type: array
          minItems: 1
          items:
            required: [role]
            properties:
              role: {enum: [system, developer, user, assistant, tool, function]}
              content: {$ref: "#/components/schemas/Content"}
              reasoning_content: {type: string}
              name: {type: string}
              tool_calls: {$ref: "#/components/schemas/ToolCalls"}
              tool_call_id: {type: string}
              function_call: {required: [name]}
        max_completion_tokens: {type: integer, minimum: 1}
        logprobs: {type: boolean}
        top_logprobs: {type: integer, minimum: 0, maximum: 20}
        tools: {type: array, items: {required: [function], properties: {function: {$ref: "#/components/schemas/Function"}}}}
        tool_choice: {$ref: "#/components/schemas/ToolChoice"}
        parallel_tool_calls: {type: boolean, default: true}
        functions: {type: array, items: {$ref: "#/components/schemas/Function"}}
        function_call: {$ref: "#/components/schemas/ToolChoice"}
        reasoning_effort: {$ref: "#/components/schemas/Effort"}
        reasoning: {$ref: "#/components/schemas/Reasoning"}
        chat_template_kwargs: {type: object, description: "Variables of the chat template, such as enable_thinking"}
        continue_final_message: {type: boolean}
        add_generation_prompt: {type: boolean, default: true}
    ResponsesRequest:
      $ref: "#/components/schemas/Options"
      properties:
        input:
          type: [string, array]
          items: {properties: {type: {enum: [message, reasoning, function_call, function_call_output, item_reference]}}}
        instructions: {type: string}
        previous_response_id: {type: string}
        store: {type: boolean, default: true, description: Keep the response in the server's memory}
        max_output_tokens: {type: integer, minimum: 1}
        tools: {type: array, items: {$ref: "#/components/schemas/Function"}}
        tool_choice: {$ref: "#/components/schemas/ToolChoice"}
        parallel_tool_calls: {type: boolean, default: true}
        reasoning: {$ref: "#/components/schemas/Reasoning"}
        text: {properties: {format: {$ref: "#/components/schemas/Format"}, verbosity: {const: medium}}}
        include: {type: array, items: {type: string}, description: Only message.output_text.logprobs adds anything}
        top_logprobs: {type: integer, minimum: 0, maximum: 20}
        metadata: {additionalProperties: {type: string}}
        chat_template_kwargs: {type: object}
        prompt: {not: {type: object}, description: Stored prompts are refused}
    Item:
      required: [type, id]
      oneOf:
        - {properties: {type: {const: message}}, required: [role, status, content]}
        - {properties: {type: {const: reasoning}}, required: [summary]}
        - {properties: {type: {const: function_call}}, required: [call_id, name, arguments, status]}
    Response:
      required: [id, object, created_at, model, status, output, tools, tool_choice, parallel_tool_calls]
      properties:
        object: {const: response}
        status: {enum: [in_progress, completed, incomplete, failed]}
        output: {type: array, items: {$ref: "#/components/schemas/Item"}}
        usage: {required: [input_tokens, input_tokens_details, output_tokens, output_tokens_details, total_tokens, cost]}
    ResponseEvent:
      required: [type, sequence_number]
      properties: {type: {pattern: "^(response[.]|error$)"}, response: {$ref: "#/components/schemas/Response"}, item: {$ref: "#/components/schemas/Item"}}
    MessagesRequest:
      $ref: "#/components/schemas/Options"
      description: max_tokens is required, except to count tokens. A final message of the assistant is continued
      required: [messages]
      properties:
        system: {$ref: "#/components/schemas/Content"}
        messages: {type: array, minItems: 1, items: {required: [role], properties: {content: {$ref: "#/components/schemas/Content"}}}}
        stop_sequences: {type: array, items: {type: string}}
        tools: {type: array, items: {required: [name], properties: {input_schema: {}, strict: {type: boolean}}}}
        tool_choice: {properties: {type: {enum: [auto, any, tool, none]}, disable_parallel_tool_use: {type: boolean}}}
        thinking: {properties: {type: {enum: [enabled, adaptive, disabled]}, budget_tokens: {type: integer}}}
        output_config: {properties: {effort: {$ref: "#/components/schemas/Effort"}, format: {$ref: "#/components/schemas/Format"}}}
        output_format: {$ref: "#/components/schemas/Format"}
    Block:
      oneOf:
        - {properties: {type: {const: text}}, required: [text]}
        - {properties: {type: {const: thinking}}, required: [thinking, signature]}
        - {properties: {type: {const: tool_use}, input: {type: object}}, required: [id, name, input]}
    MessagesResponse:
      required: [id, type, role, model, content, stop_reason, stop_sequence, usage]
      properties:
        content: {type: array, items: {$ref: "#/components/schemas/Block"}}
        stop_reason: {enum: [end_turn, max_tokens, stop_sequence, tool_use, model_context_window_exceeded, null]}
        usage: {required: [input_tokens, cache_read_input_tokens, output_tokens, cost]}
    MessagesEvent:
      required: [type]
      properties:
        type: {enum: [message_start, content_block_start, content_block_delta, content_block_stop, message_delta, message_stop]}
        message: {$ref: "#/components/schemas/MessagesResponse"}
        content_block: {$ref: "#/components/schemas/Block"}
    TokenCount: {required: [input_tokens], properties: {input_tokens: {type: integer}}}
    MessagesError:
      required: [type, error]
      properties: {type: {const: error}, error: {required: [type, message]}}
    FileRequest:
      required: [file, purpose]
      properties:
        file: {type: string, format: binary, description: "JSON Lines with custom_id, method, url and body, of up to 200 MiB"}
        purpose: {const: batch}
        expires_after[seconds]: {type: integer, minimum: 3600, maximum: 2592000, default: 2592000}
    File:
      required: [id, object, filename, purpose, bytes, status, created_at, expires_at]
      properties: {object: {const: file}, purpose: {enum: [batch, batch_output]}}
    BatchRequest:
      required: [input_file_id, endpoint, completion_window]
      properties:
        input_file_id: {type: string}
        endpoint: {enum: [/v1/chat/completions, /v1/completions, /v1/responses, /v1/embeddings]}
        completion_window: {const: 24h}
        metadata: {additionalProperties: {type: string}}
        output_expires_after: {properties: {seconds: {type: integer, minimum: 3600, maximum: 2592000}}}
    Batch:
      required: [id, object, endpoint, input_file_id, completion_window, status, created_at, request_counts, usage]
      properties:
        status: {enum: [in_progress, cancelling, completed, cancelled, expired, failed]}
        output_file_id: {type: [string, "null"]}
        error_file_id: {type: [string, "null"]}
        errors: {properties: {data: {items: {required: [code, message, line]}}}}
        request_counts: {required: [total, completed, failed]}
        usage:
          required: [input_tokens, output_tokens, total_tokens, cost, estimated_on_demand_cost]
          properties:
            cost: {type: number, description: Credits charged to the API key so far}
            estimated_on_demand_cost: {type: number, description: Estimated credits for the same requests sent one at a time}
    Page:
      required: [object, data, has_more, first_id, last_id]
      properties: {data: {type: array, items: {anyOf: [{$ref: "#/components/schemas/File"}, {$ref: "#/components/schemas/Batch"}]}}}
    Deleted: {required: [id, object, deleted]}
    TextRequest:
      $ref: "#/components/schemas/ChoicesOptions"
      required: [prompt]
      properties:
        prompt: {$ref: "#/components/schemas/Texts"}
        logprobs: {type: integer, minimum: 0, maximum: 20}
        echo: {type: boolean, description: Supported only for text prompts without logprobs}
        suffix: {const: ""}
        best_of: {type: integer, description: At most n}
    EmbedRequest:
      required: [model, input]
      properties:
        model: {type: string}
        input: {$ref: "#/components/schemas/Texts"}
        encoding_format: {enum: [float, base64]}
        dimensions: {type: integer, minimum: 1}
        truncate: {type: boolean, description: "Shorten a text that exceeds an encoder's context, instead of refusing it"}
        model_tokens: {type: boolean, description: Required for a list of token lists. Confirms that the IDs are this model's}
    RerankRequest:
      required: [model, query, documents]
      properties:
        model: {type: string}
        query: {type: string}
        documents: {type: array, minItems: 1, maxItems: 2048, items: {type: [string, object], required: [text]}}
        top_n: {type: integer, minimum: 1}
        return_documents: {type: boolean}
        raw_scores: {type: boolean, description: Return logits instead of their sigmoid}
        truncate: {type: boolean, description: "Shorten a query and document that exceed the context, the longer first"}
    ImageRequest:
      required: [model, prompt]
      properties:
        model: {type: string}
        prompt: {type: string}
        "n": {type: integer, minimum: 1, maximum: 10, description: The number of images. Their seeds are consecutive}
        size: {type: string, description: "WIDTHxHEIGHT from the model's image.sizes, or auto for the first of those"}
        response_format: {enum: [b64_json, url], description: A URL is a data URL}
        output_format: {const: png}
        stream: {const: false}
        negative_prompt: {type: string}
        truncate: {type: boolean, description: Cut prompts that the model cannot read whole}
        seed: {type: integer, minimum: 0, description: The default is random}
        steps: {type: integer, description: One of the model's image.steps}
        num_inference_steps: {type: integer, description: The same as steps}
        guidance: {type: number, minimum: 0, maximum: 100}
        guidance_scale: {type: number, description: The same as guidance}
    Images:
      additionalProperties: false
      required: [created, data, usage]
      properties:
        created: {type: integer}
        output_format: {const: png}
        data:
          type: array
          items: {required: [seed], properties: {b64_json: {type: string}, url: {type: string}, seed: {type: integer}}}
        usage:
          required: [input_tokens, cost]
          properties:
            input_tokens: {type: integer}
            input_tokens_details: {properties: {text_tokens: {type: integer}, image_tokens: {const: 0}}}
            output_tokens: {const: 0}
            total_tokens: {type: integer}
            cost: {type: number, description: Credits}
    Ranking:
      additionalProperties: false
      required: [model, results, usage]
      properties:
        model: {type: string}
        usage: {$ref: "#/components/schemas/Usage"}
        results:
          type: array
          items:
            additionalProperties: false
            required: [index, relevance_score]
            properties: {index: {type: integer}, relevance_score: {type: number}, document: {required: [text]}}
    SpeechRequest:
      required: [model, file]
      properties:
        model: {type: string}
        file: {type: string, format: binary, description: "WAV, MP3 or FLAC, or with ffmpeg M4A, AAC, WebM or Ogg; up to 2 GiB"}
        language: {type: string, description: An ISO 639-1 code. Defaults to the detected language}
        prompt: {type: string, description: "Text that precedes every window, such as names to spell right"}
        response_format: {enum: [json, text, verbose_json, srt, vtt], default: json}
        temperature: {type: number, minimum: 0, maximum: 1, default: 0}
        timestamp_granularities[]: {type: array, items: {const: segment}}
        stream: {const: false}
    Transcript:
      additionalProperties: false
      required: [text, usage]
      properties:
        text: {type: string}
        usage:
          required: [type, seconds, cost]
          properties: {type: {const: duration}, seconds: {type: integer}, cost: {type: number, description: Credits}}
        task: {enum: [transcribe, translate]}
        language: {type: string, description: An ISO 639-1 code}
        duration: {type: number}
        segments:
          type: array
          items: {required: [id, seek, start, end, text, tokens, temperature, avg_logprob, compression_ratio, no_speech_prob]}
    Texts:
      description: A string, a list of token IDs, or a list of either
      type: [string, array]
      items: {type: [string, integer, array], items: {type: integer}}
    ToolCalls:
      description: In a stream, only the first delta of a call has its id, type and name
      type: array
      items:
        required: [function]
        properties:
          index: {type: integer}
          id: {type: string}
          type: {const: function}
          function: {required: [arguments], properties: {name: {type: string}, arguments: {type: string}}}
    Message:
      additionalProperties: false
      properties:
        role: {const: assistant}
        content: {type: [string, "null"]}
        refusal: {type: "null"}
        reasoning_content: {type: string}
        function_call: {required: [arguments], description: Replaces tool_calls if the request has functions}
        tool_calls: {$ref: "#/components/schemas/ToolCalls"}
    Logprob:
      required: [token, logprob, bytes]
      properties:
        token: {type: string}
        logprob: {type: number, maximum: 0}
        bytes: {type: array, items: {type: integer}}
        top_logprobs: {type: array, items: {$ref: "#/components/schemas/Logprob"}}
    Choice:
      additionalProperties: false
      required: [index, finish_reason, logprobs]
      oneOf: [{required: [message]}, {required: [delta]}, {required: [text]}]
      properties:
        index: {type: integer}
        finish_reason: {enum: [stop, length, tool_calls, function_call, null]}
        message: {$ref: "#/components/schemas/Message"}
        delta: {$ref: "#/components/schemas/Message"}
        text: {type: string}
        logprobs:
          type: [object, "null"]
          properties:
            content: {type: array, items: {$ref: "#/components/schemas/Logprob"}}
            tokens: {type: array, items: {type: string}}
            token_logprobs: {type: array, items: {type: number}}
            top_logprobs: {type: array, items: {additionalProperties: {type: number}}}
            text_offset: {type: array, items: {type: integer}}
    Completion:
      additionalProperties: false
      required: [id, object, created, model, choices]
      properties:
        id: {type: string}
        object: {enum: [chat.completion, chat.completion.chunk, text_completion]}
        created: {type: integer}
        model: {type: string}
        system_fingerprint: {type: string, description: fp_ followed by a prefix of the model file's hash}
        choices: {type: array, items: {$ref: "#/components/schemas/Choice"}}
        usage: {$ref: "#/components/schemas/Usage"}
    Embeddings:
      additionalProperties: false
      required: [object, model, data, usage]
      properties:
        object: {const: list}
        model: {type: string}
        usage: {$ref: "#/components/schemas/Usage"}
        data:
          type: array
          items:
            required: [object, index, embedding]
            properties: {object: {const: embedding}, index: {type: integer}, embedding: {type: [array, string], items: {type: number}}}
    Usage:
      additionalProperties: false
      required: [prompt_tokens, total_tokens, cost]
      properties:
        prompt_tokens: {type: integer}
        completion_tokens: {type: integer}
        total_tokens: {type: integer}
        prompt_tokens_details: {properties: {cached_tokens: {type: integer}}}
        completion_tokens_details: {properties: {reasoning_tokens: {type: integer}}}
        cost: {type: number, description: Credits}
    Models:
      required: [object, data]
      properties: {object: {const: list}, data: {type: array, items: {$ref: "#/components/schemas/Model"}}}
    Model:
      additionalProperties: false
      required: [id, object, created, owned_by]
      properties:
        id: {type: string}
        object: {const: model}
        created: {type: integer}
        owned_by: {type: string}
        task: {enum: [generation, embedding, rerank, transcription, tensors, image]}
        sha256: {type: string}
        family: {type: string}
        quantisation: {type: string}
        licence: {type: string}
        context_length: {type: integer}
        input_modalities: {const: [text, image], description: Present only if the model takes images}
        image:
          description: The settings of a model whose task is image
          properties:
            sizes: {type: array, items: {type: string}, description: The first is the default}
            steps: {type: array, items: {type: integer}}
            default_steps: {type: integer}
            default_guidance: {type: number}
            fixed_guidance: {type: boolean}
            safety_checker: {type: boolean}
        replicas: {type: integer}
        credits_per_million_tokens: {type: number, description: Estimated price for a short request that is not batched with others. For an encoder it assumes full batches}
    Error:
      required: [error]
      properties:
        error:
          required: [message, type, code, param]
          properties:
            message: {type: string}
            type: {type: string}
            param: {type: [string, "null"]}
            code:
              enum: [invalid_value, invalid_image, context_length_exceeded, invalid_api_key, foreign_host, foreign_origin, model_not_allowed, model_not_found,
                unknown_url, request_too_large, rate_limit_exceeded, insufficient_quota, server_error, model_unavailable,
                replica_crashed, not_found, limit_reached, invalid_state]
