openapi: 3.1.0
info:
  title: meshctl serve
  version: "1"
  description: The subset of OpenAI's API that Idlemesh implements. Request fields that are not listed here are ignored, and null selects the default. The routes under /v2 follow the Open Inference Protocol and are not listed.
security: [{key: []}, {}]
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
components:
  securitySchemes:
    key: {type: http, scheme: bearer, description: A key from meshctl key api new. Not required on loopback.}
  responses:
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
        "n": {type: integer, minimum: 1, maximum: 16, default: 1}
        seed: {type: integer}
        temperature: {type: number, minimum: 0, maximum: 2, default: 1}
        top_p: {type: number, minimum: 0, maximum: 1, default: 1}
        top_k: {type: integer, minimum: -1}
        presence_penalty: {type: number, minimum: -2, maximum: 2}
        frequency_penalty: {type: number, minimum: -2, maximum: 2}
        logit_bias: {type: object, additionalProperties: {type: number, minimum: -100, maximum: 100}}
        stop: {type: [string, array], items: {type: string}, maxItems: 16}
        stream: {type: boolean}
        stream_options:
          type: object
          properties:
            include_usage: {type: boolean, description: Send a final chunk with the usage}
            continuous_usage_stats: {type: boolean, description: Include the usage so far in every chunk}
    ChatRequest:
      $ref: "#/components/schemas/Options"
      required: [messages]
      properties:
        messages:
          type: array
          minItems: 1
          items:
            required: [role]
            properties:
              role: {enum: [system, developer, user, assistant, tool]}
              content: {type: [string, array, "null"], items: {required: [text], properties: {text: {type: string}}}}
              name: {type: string}
              tool_calls: {$ref: "#/components/schemas/ToolCalls"}
              tool_call_id: {type: string}
        max_completion_tokens: {type: integer, minimum: 1}
        logprobs: {type: boolean}
        top_logprobs: {type: integer, minimum: 0, maximum: 20}
        response_format: {properties: {type: {enum: [text, json_object, json_schema]}, json_schema: {required: [schema]}}}
        tools: {type: array, items: {required: [function], properties: {function: {required: [name]}}}}
        tool_choice: {anyOf: [{enum: [none, auto, required]}, {type: object, required: [function]}]}
        parallel_tool_calls: {type: boolean, default: true}
    TextRequest:
      $ref: "#/components/schemas/Options"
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
        file: {type: string, format: binary, description: "WAV, MP3 or FLAC of up to 2 GiB"}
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
      type: array
      items:
        required: [id, type, function]
        properties:
          index: {type: integer}
          id: {type: string}
          type: {const: function}
          function: {required: [name, arguments], properties: {name: {type: string}, arguments: {type: string}}}
    Message:
      additionalProperties: false
      properties:
        role: {const: assistant}
        content: {type: [string, "null"]}
        refusal: {type: "null"}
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
        finish_reason: {enum: [stop, length, tool_calls, null]}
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
        task: {enum: [generation, embedding, rerank, transcription, tensors]}
        sha256: {type: string}
        family: {type: string}
        quantisation: {type: string}
        licence: {type: string}
        context_length: {type: integer}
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
              enum: [invalid_value, context_length_exceeded, invalid_api_key, foreign_host, foreign_origin, model_not_allowed, model_not_found,
                unknown_url, request_too_large, rate_limit_exceeded, insufficient_quota, server_error, model_unavailable]
