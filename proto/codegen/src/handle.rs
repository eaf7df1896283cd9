//! Generates a service's handle from the server code emitted by tonic.
//!
//! This module parses tonic's output and takes all types, names and doc comments from it. As a result, every tonic and
//! prost option also applies to handles, and their naming rules do not have to be duplicated here.
//!
//! Handles return `tonic::Response<T>`, which makes them interchangeable with tonic clients.

use std::collections::HashMap;

use heck::ToSnakeCase as _;
use prost_build::{Service, ServiceGenerator};
use quote::{format_ident, quote};
use syn::{
    Attribute, Expr, ExprCall, ExprLit, File, FnArg, GenericArgument, Ident, ImplItem, Item, ItemImpl, ItemMod,
    ItemTrait, Lit, Pat, Path, PathArguments, ReturnType, Stmt, TraitItem, TraitItemFn, TraitItemType, Type,
    TypeParamBound, parse_quote, visit::Visit,
};

use crate::{
    calls, entities, names,
    options::{FieldRef, MethodOptions, Options, Resume},
    replies::{self, ReplyTarget},
};

/// Returns the name of a package's descriptor file, which is written next to the generated code.
pub(crate) fn descriptors_file(package: &str) -> String {
    format!("{}.descriptors.bin", if package.is_empty() { "_" } else { package })
}

/// Returns the name of the file containing a package's descriptors with their source comments.
pub(crate) fn comments_file(package: &str) -> String {
    descriptors_file(package).replace(".descriptors.bin", ".comments.bin")
}

/// A service generator that wraps tonic's generator and adds a handle for each service.
pub(crate) struct HandleGenerator {
    tonic: Box<dyn ServiceGenerator>,
    options: Options,
    /// Suffix appended to the service name to form the handle name, or `None` if handles are disabled.
    suffix: Option<String>,
}

impl HandleGenerator {
    pub(crate) fn wrap(tonic: Box<dyn ServiceGenerator>, options: Options, suffix: Option<String>) -> Self {
        Self { tonic, options, suffix }
    }

    fn tonic_output(&mut self, service: &Service) -> File {
        let mut text = String::new();
        self.tonic.generate(service.clone(), &mut text);
        syn::parse_file(&text).expect("tonic should generate valid Rust")
    }

    /// Restores the wire types of the service's reply methods, and returns the types of their targets by method path.
    fn take_reply_types(&mut self, service: &mut Service) -> HashMap<String, ReplyTypes> {
        let mut types = HashMap::new();
        let prefix = format!("/{}/", full_name(service));
        if !self.options.iter().any(|(path, options)| options.reply_to.is_some() && path.starts_with(&prefix)) {
            return types;
        }
        // At this point, reply methods have the types of their targets. This extra run shows how tonic spells them.
        let mut file = self.tonic_output(service);
        if let Some(mut server) = ServerModule::find(&mut file, service) {
            for Method { path, options, request, response, .. } in
                methods(&server.service_trait(), service, &self.options)
            {
                let reply = match options.reply_to {
                    Some(ReplyTarget::Method { path, .. }) => ReplyTypes { request, response, target: Some(path) },
                    Some(ReplyTarget::Any) => {
                        ReplyTypes { request: parse_quote!(()), response: parse_quote!(()), target: None }
                    }
                    None => continue,
                };
                types.insert(path, reply);
            }
        }
        for method in &mut service.methods {
            let options = self.options.get(&format!("{prefix}{}", method.proto_name));
            if options.is_some_and(|options| options.reply_to.is_some()) {
                replies::use_wire_types(method);
            }
        }
        types
    }
}

impl ServiceGenerator for HandleGenerator {
    fn generate(&mut self, mut service: Service, buf: &mut String) {
        names::make_unique(&mut service);
        let reply_types = self.take_reply_types(&mut service);
        let mut file = self.tonic_output(&service);
        if let Some(suffix) = &self.suffix {
            add_handle(&mut file, &service, &self.options, reply_types, suffix);
        }
        buf.push_str(&prettyplease::unparse(&file));
    }

    fn finalize(&mut self, buf: &mut String) {
        self.tonic.finalize(buf);
    }

    fn finalize_package(&mut self, package: &str, buf: &mut String) {
        self.tonic.finalize_package(package, buf);
    }
}

/// Extends tonic's output for a single service.
///
/// This adds:
/// - glue code in the server module that lets a node access the implementation inside a `FooServer`, and
/// - a module containing the handle, which is re-exported at the package root.
///
/// Does nothing if tonic did not generate a server, because the handle depends on the server trait.
fn add_handle(
    file: &mut File,
    service: &Service,
    options: &Options,
    mut reply_types: HashMap<String, ReplyTypes>,
    suffix: &str,
) {
    let Some(mut server) = ServerModule::find(file, service) else { return };
    let names = GeneratedNames {
        server_mod: server.module.ident.clone(),
        handle_mod: handle_mod(&server.module.ident),
        server: format_ident!("{}Server", service.name),
        handle: format_ident!("{}{suffix}", service.name),
        service_trait: format_ident!("{}", service.name),
        keyed_trait: format_ident!("Keyed{}", service.name),
        call: format_ident!("{}Call", service.name),
        service: full_name(service),
        descriptors: descriptors_file(&service.package),
        comments: comments_file(&service.package),
    };
    let mut methods = methods(&server.service_trait(), service, options);
    for method in &mut methods {
        method.reply = reply_types.remove(&method.path);
    }
    let docs = server.docs();
    let codec = server.codec();
    server.register_on_construction();
    // The fast path for encoded calls only handles unary methods, and it hardcodes prost's encoding.
    let has_encoded_path = codec.as_ref().is_some_and(is_prost) && methods.iter().any(Method::is_unary);
    server
        .items()
        .extend([reach(&names, has_encoded_path), local(&names, &methods, has_encoded_path)].into_iter().flatten());
    let mut exports = vec![names.server.clone()];
    if has_encoded_path {
        server.serve_unary_methods(&methods);
        server.items().extend(calls::items(&names, &methods));
        exports.push(names.call.clone());
    }
    if methods.iter().any(|method| method.options.entity) {
        server.items().extend(entities::items(&names, &methods));
        exports.push(names.keyed_trait.clone());
    }
    file.items.push(Item::Mod(handle_module(&names, &methods, &docs, codec.as_ref())));
    file.items.extend(re_exports(&names, &exports));
}

/// Re-exports the handle and some items of the server module at the package root.
fn re_exports(GeneratedNames { server_mod, handle_mod, handle, .. }: &GeneratedNames, items: &[Ident]) -> Vec<Item> {
    let exports = format_ident!("{server_mod}_exports");
    let file: File = parse_quote! {
        #[allow(unused_imports)]
        pub use #handle_mod::#handle;

        mod #exports {
            #[allow(unused_imports)]
            pub use super::#server_mod::{#(#items),*};
        }
        // Unlike a named import, a glob yields to a message with the same name, such as `PhoneCall`.
        #[allow(unused_imports)]
        pub use #exports::*;
    };
    file.items
}

/// Returns the name of the handle's module, such as `cart_handle` for tonic's `cart_server`.
fn handle_mod(server_mod: &Ident) -> Ident {
    let server_mod = server_mod.to_string();
    format_ident!("{}_handle", server_mod.strip_suffix("_server").unwrap_or(&server_mod))
}

pub(crate) struct GeneratedNames {
    server_mod: Ident,
    pub(crate) handle_mod: Ident,
    pub(crate) server: Ident,
    pub(crate) handle: Ident,
    pub(crate) service_trait: Ident,
    pub(crate) keyed_trait: Ident,
    pub(crate) call: Ident,
    /// Fully qualified service name, such as `shop.v1.Cart`.
    pub(crate) service: String,
    descriptors: String,
    comments: String,
}

fn full_name(service: &Service) -> String {
    if service.package.is_empty() {
        service.proto_name.clone()
    } else {
        format!("{}.{}", service.package, service.proto_name)
    }
}

/// The server module that tonic generated for a service.
struct ServerModule<'a> {
    module: &'a mut ItemMod,
    struct_name: Ident,
    trait_name: Ident,
}

impl<'a> ServerModule<'a> {
    fn find(file: &'a mut File, service: &Service) -> Option<Self> {
        let struct_name = format_ident!("{}Server", service.name);
        let trait_name = format_ident!("{}", service.name);
        let module = file.items.iter_mut().find_map(|item| match item {
            Item::Mod(module) => {
                let (_, items) = module.content.as_ref()?;
                items
                    .iter()
                    .any(|item| matches!(item, Item::Struct(found) if found.ident == struct_name))
                    .then_some(module)
            }
            _ => None,
        })?;
        Some(Self { module, struct_name, trait_name })
    }

    fn items(&mut self) -> &mut Vec<Item> {
        &mut self.module.content.as_mut().expect("`find` only matches modules that have a body").1
    }

    fn service_trait(&mut self) -> ItemTrait {
        let name = self.trait_name.clone();
        self.items()
            .iter()
            .find_map(|item| match item {
                Item::Trait(found) if found.ident == name => Some(found.clone()),
                _ => None,
            })
            .expect("tonic's server module should define the service trait")
    }

    /// Returns the service's doc comments from the `.proto` file.
    fn docs(&mut self) -> Vec<Attribute> {
        let name = self.struct_name.clone();
        self.items()
            .iter()
            .find_map(|item| match item {
                Item::Struct(found) if found.ident == name => Some(documentation(&found.attrs)),
                _ => None,
            })
            .unwrap_or_default()
    }

    /// Returns the expression that tonic uses to construct the codec, or `None` if the service has no methods.
    ///
    /// This is `tonic_prost::ProstCodec::default()` unless it was overridden with `codec_path`.
    fn codec(&mut self) -> Option<Expr> {
        struct CodecFinder(Option<Expr>);
        impl<'ast> Visit<'ast> for CodecFinder {
            fn visit_local(&mut self, local: &'ast syn::Local) {
                if let (syn::Pat::Ident(name), Some(init)) = (&local.pat, &local.init)
                    && name.ident == "codec"
                {
                    self.0.get_or_insert_with(|| (*init.expr).clone());
                }
                syn::visit::visit_local(self, local);
            }
        }
        let mut find = CodecFinder(None);
        find.visit_item_mod(self.module);
        find.0
    }

    fn inherent_impl(&mut self) -> &mut ItemImpl {
        let server = self.struct_name.clone();
        self.items()
            .iter_mut()
            .find_map(|item| match item {
                Item::Impl(found) if found.trait_.is_none() && is_named(&found.self_ty, &server) => Some(found),
                _ => None,
            })
            .expect("tonic's server should have an inherent impl")
    }

    /// Patches `FooServer<T>` so that constructing it registers an accessor for the inner `T`, once per type.
    ///
    /// Only `from_arc` needs to be patched, because all of tonic's other constructors call it.
    fn register_on_construction(&mut self) {
        let service_trait = self.trait_name.clone();
        let inherent = self.inherent_impl();
        inherent.generics.make_where_clause().predicates.push(parse_quote! { T: #service_trait });
        let from_arc = find_function(inherent, "from_arc").expect("tonic's server should define `from_arc`");
        let Some(Stmt::Expr(tail, None)) = from_arc.block.stmts.last_mut() else {
            panic!("expected tonic's `from_arc` to end with a tail expression")
        };
        let built: ExprCall = parse_quote! { ::outpost::codegen::built(#tail) };
        *tail = Expr::Call(built);
    }

    /// Replaces the match arms for unary methods in tonic's `Service::call` with a single arm.
    ///
    /// tonic emits about 45 lines for each method, and instantiates its whole request pipeline for them.
    fn serve_unary_methods(&mut self, methods: &[Method]) {
        let paths: Vec<&String> =
            methods.iter().filter(|method| method.is_unary()).map(|method| &method.path).collect();
        let call = self.items().iter_mut().find_map(|item| match item {
            Item::Impl(found) => find_function(found, "call"),
            _ => None,
        });
        let Some(Stmt::Expr(Expr::Match(dispatch), None)) = call.and_then(|call| call.block.stmts.last_mut()) else {
            panic!("expected tonic's `Service::call` to match on the request path")
        };
        dispatch.arms.retain(|arm| match &arm.pat {
            Pat::Lit(ExprLit { lit: Lit::Str(path), .. }) => !paths.contains(&&path.value()),
            Pat::Wild(_) => false,
            _ => true,
        });
        let arm = parse_quote! {
            #(#paths)|* => ::outpost::codegen::serve_unary(
                Arc::new(OutpostLocal(Arc::clone(&self.inner))),
                req,
                self.settings(),
            ),
        };
        dispatch.arms.push(arm);
        dispatch.arms.push(parse_quote! { _ => ::outpost::codegen::serve_unimplemented(), });
        self.inherent_impl().items.push(parse_quote! {
            fn settings(&self) -> ::outpost::codegen::ServerSettings {
                ::outpost::codegen::ServerSettings {
                    accepted: self.accept_compression_encodings,
                    sent: self.send_compression_encodings,
                    max_request: self.max_decoding_message_size,
                    max_response: self.max_encoding_message_size,
                }
            }
        });
    }
}

/// The information about a service method that is needed for code generation.
///
/// Types are spelled as they are in tonic's trait, that is, relative to a submodule of the package.
pub(crate) struct Method {
    pub(crate) ident: Ident,
    /// gRPC method path, such as `/shop.v1.Cart/Add`.
    pub(crate) path: String,
    pub(crate) options: MethodOptions,
    pub(crate) docs: Vec<Attribute>,
    deprecated: bool,
    /// Request message type, without the surrounding `tonic::Request` or stream.
    pub(crate) request: Type,
    /// Response message type, without the surrounding `tonic::Response` or stream.
    pub(crate) response: Type,
    client_streams: bool,
    server_streams: bool,
    /// Name of the associated type for the response stream, if tonic's trait declares one.
    pub(crate) stream_type: Option<Ident>,
    /// Whether the trait method takes `self: Arc<Self>` instead of `&self` (tonic's `use_arc_self` option).
    pub(crate) takes_arc: bool,
    /// The types that the method receives, if it is a reply method.
    pub(crate) reply: Option<ReplyTypes>,
}

/// The request and response types of a reply method's target.
pub(crate) struct ReplyTypes {
    /// Path of the target, or `None` for the fallback method.
    pub(crate) target: Option<String>,
    pub(crate) request: Type,
    pub(crate) response: Type,
}

fn methods(service_trait: &ItemTrait, service: &Service, options: &Options) -> Vec<Method> {
    let mut declared = service.methods.iter();
    // tonic emits the associated type for a response stream immediately before the method that returns it.
    let mut stream_type = None;
    let mut methods = Vec::new();
    for item in &service_trait.items {
        match item {
            TraitItem::Type(stream) => stream_type = Some(stream),
            TraitItem::Fn(function) => {
                let proto = declared.next().expect("tonic's trait should have one function per RPC");
                let path = format!("/{}/{}", full_name(service), proto.proto_name);
                let options = options.get(&path).cloned().unwrap_or_default();
                methods.push(Method::new(function, proto, path, options, stream_type.take()));
            }
            _ => {}
        }
    }
    methods
}

impl Method {
    fn new(
        function: &TraitItemFn,
        proto: &prost_build::Method,
        path: String,
        options: MethodOptions,
        stream_type: Option<&TraitItemType>,
    ) -> Self {
        let mut inputs = function.sig.inputs.iter();
        let takes_arc = matches!(inputs.next(), Some(FnArg::Receiver(receiver)) if receiver.colon_token.is_some());
        let Some(FnArg::Typed(request)) = inputs.next() else {
            panic!("expected tonic's trait method to take a request")
        };
        let request = argument(&request.ty); // Unwrap `tonic::Request<_>`.
        let ReturnType::Type(_, result) = &function.sig.output else {
            panic!("expected tonic's trait method to return a value")
        };
        let response = argument(&argument(result)); // Unwrap `Result<tonic::Response<_>, tonic::Status>`.
        Self {
            ident: function.sig.ident.clone(),
            path,
            deprecated: proto.options.deprecated() || options.retired,
            options,
            docs: documentation(&function.attrs),
            request: if proto.client_streaming { argument(&request) } else { request },
            response: match stream_type {
                Some(stream) => stream_item_type(stream),
                // With `generate_default_stubs`, tonic returns a `BoxStream<_>` instead of an associated type.
                None if proto.server_streaming => argument(&response),
                None => response,
            },
            client_streams: proto.client_streaming,
            server_streams: proto.server_streaming,
            stream_type: stream_type.map(|stream| stream.ident.clone()),
            takes_arc,
            reply: None,
        }
    }

    pub(crate) fn is_unary(&self) -> bool {
        !self.client_streams && !self.server_streams
    }

    /// Returns the request type as it appears in tonic's trait.
    fn trait_request(&self) -> Type {
        let message = &self.request;
        if self.client_streams {
            parse_quote! { ::tonic::Request<::tonic::Streaming<#message>> }
        } else {
            parse_quote! { ::tonic::Request<#message> }
        }
    }

    /// Returns the response type used by the `Local` trait, which is either the message or a boxed stream of messages.
    pub(crate) fn local_response(&self) -> Type {
        let message = &self.response;
        if self.server_streams {
            parse_quote! { ::outpost::codegen::BoxStream<#message> }
        } else {
            message.clone()
        }
    }
}

/// Generates the impl that gives a node direct access to the `T` inside a `FooServer<T>`.
fn reach(names: &GeneratedNames, has_encoded_path: bool) -> Vec<Item> {
    let GeneratedNames { server, service_trait, handle_mod, .. } = names;
    let direct = quote! { ::outpost::codegen::Direct::new::<dyn Local>(local.clone()) };
    let body = if has_encoded_path {
        quote! { #direct.with_encoded(local, self.settings()) }
    } else {
        direct
    };
    vec![parse_quote! {
        impl<T: #service_trait> ::outpost::codegen::DirectAccess for #server<T> {
            #[allow(clippy::redundant_clone)]
            fn direct(&self) -> ::outpost::codegen::Direct {
                use super::#handle_mod::Local;
                let local = Arc::new(OutpostLocal(Arc::clone(&self.inner)));
                #body
            }

            fn with_limits(self, limits: &::outpost::codegen::Limits) -> Self {
                self.accept_compressed(CompressionEncoding::Gzip)
                    .accept_compressed(CompressionEncoding::Zstd)
                    .max_decoding_message_size(limits.max_message_bytes)
            }
        }
    }]
}

/// Generates the implementation of `Local`, the dyn-compatible version of the service trait.
///
/// tonic's own trait is not dyn-compatible if it has a server-streaming method, because each implementation chooses its
/// own stream type.
fn local(names: &GeneratedNames, methods: &[Method], has_encoded_path: bool) -> Vec<Item> {
    let GeneratedNames { service_trait, handle_mod, .. } = names;
    let functions = methods.iter().map(|method| {
        let Method { ident, .. } = method;
        let signature = local_signature(method);
        let receiver = if method.takes_arc {
            quote! { std::sync::Arc::clone(&self.0) }
        } else {
            quote! { &*self.0 }
        };
        let call = quote! { <T as #service_trait>::#ident(#receiver, request) };
        let body = if method.server_streams {
            quote! { Box::pin(async move { Ok(#call.await?.map(::outpost::codegen::box_stream)) }) }
        } else {
            // tonic's trait already returns a boxed future, so we can pass it through without allocating.
            call
        };
        quote! { #signature { #body } }
    });
    let encoded_service_impl = has_encoded_path.then(|| encoded_service_impl(names, methods));
    let mut items = vec![
        parse_quote! { struct OutpostLocal<T>(std::sync::Arc<T>); },
        parse_quote! {
            #[allow(deprecated)]
            impl<T: #service_trait> super::#handle_mod::Local for OutpostLocal<T> {
                #(#functions)*
            }
        },
    ];
    items.extend(encoded_service_impl);
    items
}

/// Generates the `EncodedService` impl, which dispatches an encoded unary request to a service method by path.
fn encoded_service_impl(names: &GeneratedNames, methods: &[Method]) -> Item {
    let GeneratedNames { service_trait, handle_mod, .. } = names;
    let arms = methods.iter().filter(|method| method.is_unary()).map(|method| {
        let Method { ident, path, .. } = method;
        quote! { #path => call_encoded(request, |it| Local::#ident(self, it)) }
    });
    parse_quote! {
           #[allow(deprecated)]
           impl<T: #service_trait> ::outpost::codegen::EncodedService for OutpostLocal<T> {
               fn call_encoded<'a>(
                   &'a self,
                   path: &str,
                   request: ::tonic::Request<::outpost::codegen::Bytes>,
               ) -> ::outpost::codegen::EncodedFuture<'a> {
                   use ::outpost::codegen::call_encoded;
    use super::#handle_mod::Local;
                   match path {
                       #(#arms,)*
                       _ => ::outpost::codegen::unknown_method(),
                   }
               }
           }
       }
}

/// Returns `true` if `codec` is the default prost codec rather than a custom one.
fn is_prost(codec: &Expr) -> bool {
    quote! { #codec }.to_string().replace(' ', "") == "tonic_prost::ProstCodec::default()"
}

fn local_signature(method: &Method) -> proc_macro2::TokenStream {
    let Method { ident, .. } = method;
    let request = method.trait_request();
    let response = method.local_response();
    quote! { fn #ident(&self, request: #request) -> ::outpost::codegen::CallFuture<'_, #response> }
}

fn handle_module(names: &GeneratedNames, methods: &[Method], docs: &[Attribute], codec: Option<&Expr>) -> ItemMod {
    let GeneratedNames { handle_mod, handle, service, server_mod, server, descriptors, comments, .. } = names;
    let summary = format!(
        " A handle for calling the `{service}` service, wherever its module is running. Calls are made directly \
         if the module is in the current process, and over gRPC otherwise. Handles are cheap to clone."
    );
    let local_docs = format!(" In-process interface to a [`{server}`](super::{server_mod}::{server}).");
    let signatures = methods.iter().map(local_signature);
    // Reply methods are left out because only Outpost is supposed to call them.
    let functions = methods.iter().filter(|method| method.reply.is_none()).map(|method| handle_function(method, codec));
    parse_quote! {
        /// Generated handle implementations.
        pub mod #handle_mod {
            #![allow(unused_variables, dead_code, missing_docs, deprecated, clippy::wildcard_imports, clippy::missing_errors_doc, clippy::useless_conversion, clippy::clone_on_copy, clippy::redundant_closure)]

            #[doc = #local_docs]
            #[doc(hidden)]
            pub trait Local: Send + Sync + 'static {
                #(#signatures;)*
            }

            #(#docs)*
            ///
            #[doc = #summary]
            #[derive(Clone, Debug)]
            pub struct #handle {
                route: ::outpost::codegen::Route,
            }

            impl ::outpost::Handle for #handle {
                const SERVICE: &'static str = #service;

                fn from_route(route: ::outpost::codegen::Route) -> Self {
                    Self { route }
                }

                fn route_of(handle: &Self) -> &::outpost::codegen::Route {
                    &handle.route
                }
            }

            ::outpost::codegen::inventory::submit! {
                ::outpost::codegen::ServiceDescriptors {
                    service: #service,
                    descriptors: include_bytes!(#descriptors),
                    comments: include_bytes!(#comments),
                }
            }

            impl #handle {
                #(#functions)*
            }
        }
    }
}

fn handle_function(method: &Method, codec: Option<&Expr>) -> proc_macro2::TokenStream {
    let Method { ident, path, docs, request, response, .. } = method;
    let deprecated = method.deprecated.then(|| quote! { #[deprecated] });
    let (stream_fn, into, argument) = if method.client_streams {
        (
            Some(if method.server_streams { "bidi" } else { "client_stream" }),
            quote! { into_streaming_request },
            quote! { impl ::tonic::IntoStreamingRequest<Message = #request> },
        )
    } else {
        (
            method.server_streams.then_some("server_stream"),
            quote! { into_request },
            quote! { impl ::tonic::IntoRequest<#request> },
        )
    };
    let output = if method.server_streams {
        quote! { ::outpost::Streaming<#response> }
    } else {
        quote! { #response }
    };
    // For a streaming request the key is not known yet, so the node reads it from the first message instead.
    let (begin, route) = if method.options.key.is_empty() || method.client_streams {
        (quote! { let call = self.route.begin::<dyn Local, _>(#path, &mut request)?; }, quote! { self.route })
    } else {
        let (field, key) = key_accessor(&method.options.key, &quote!(request.get_ref()));
        let shard = quote! { self.route.shard(#field, #key)? };
        let begin = quote! {
            let shard = #shard;
            let path = #path;
            let call = self.route.begin_at::<dyn Local, _>(shard, path, &mut request)?;
        };
        (begin, quote! { self.route.to(#shard) })
    };
    let begin = quote! {
        let mut request = request.into_request();
        #begin
    };
    let body = match (stream_fn, &method.options.resume) {
        // This is generated inline rather than calling a helper on the route, because every additional function would
        // copy the request or response again.
        (None, _) => {
            let fallback = if codec.is_some_and(is_prost) {
                quote!(message(request, <dyn Local>::#ident))
            } else {
                quote!(unary(request, #codec))
            };
            quote! {
                #begin
                match call.local::<dyn Local>() {
                    Some(service) => call.direct(|| service.#ident(request)).await,
                    None => call.#fallback.await,
                }
            }
        }
        (Some(_), Some(resume)) => {
            let resume_closure = resume_closure(resume);
            quote! {
                let request = request.#into();
                #route
                    .resumed_stream(
                        #path,
                        request,
                        || #codec,
                        <dyn Local>::#ident,
                        #resume_closure,
                    )
                    .await
            }
        }
        (Some(stream_fn), None) => {
            let stream_fn = format_ident!("{stream_fn}");
            quote! {
                let request = request.#into();
                #route
                    .#stream_fn(#path, request, #codec, <dyn Local>::#ident)
                    .await
            }
        }
    };
    quote! {
        #(#docs)*
        #deprecated
        pub async fn #ident(
            &self,
            request: #argument,
        ) -> ::std::result::Result<::tonic::Response<#output>, ::tonic::Status> {
            #body
        }
    }
}

/// Returns the dotted path of the key field, and an expression that borrows the key from `message` as an `Option`.
pub(crate) fn key_accessor(
    fields: &[FieldRef],
    message: &proc_macro2::TokenStream,
) -> (String, proc_macro2::TokenStream) {
    let mut key = message.clone();
    let mut is_optional = false;
    for step in fields {
        let name = field(step);
        key = match (is_optional, step.optional) {
            (false, false) => quote! { #key.#name },
            (false, true) => quote! { #key.#name.as_ref() },
            (true, false) => quote! { #key.map(|it| &it.#name) },
            (true, true) => quote! { #key.and_then(|it| it.#name.as_ref()) },
        };
        is_optional |= step.optional;
    }
    let path: Vec<&str> = fields.iter().map(|step| step.name.as_str()).collect();
    (
        path.join("."),
        if is_optional {
            key
        } else {
            quote! { Some(&#key) }
        },
    )
}

/// Generates a closure that updates a request so that the stream resumes after the last message received.
fn resume_closure(Resume { response, request }: &Resume) -> proc_macro2::TokenStream {
    let from = field(response);
    let to = field(request);
    let value = match (response.optional, request.optional) {
        (true, true) => quote! { ::std::clone::Clone::clone(&last.#from).map(::std::convert::Into::into) },
        (true, false) => {
            quote! { ::std::convert::Into::into(::std::clone::Clone::clone(&last.#from).unwrap_or_default()) }
        }
        (false, true) => quote! {
            ::std::option::Option::Some(::std::convert::Into::into(::std::clone::Clone::clone(&last.#from)))
        },
        (false, false) => quote! { ::std::convert::Into::into(::std::clone::Clone::clone(&last.#from)) },
    };
    quote! { |request, last| request.#to = #value }
}

/// Returns the Rust identifier that prost generates for a field.
///
/// prost does not export its naming rules, so they are duplicated here. A mismatch would cause a compile error in the
/// generated code.
fn field(FieldRef { name, .. }: &FieldRef) -> Ident {
    match name.to_snake_case().as_str() {
        name @ ("self" | "super" | "crate" | "extern") => format_ident!("{name}_"),
        // Any other name is valid as a raw identifier, so there is no need to check for keywords.
        name => format_ident!("r#{name}"),
    }
}

fn documentation(attributes: &[Attribute]) -> Vec<Attribute> {
    attributes.iter().filter(|attribute| attribute.path().is_ident("doc")).cloned().collect()
}

fn find_function<'a>(implementation: &'a mut ItemImpl, name: &str) -> Option<&'a mut syn::ImplItemFn> {
    implementation.items.iter_mut().find_map(|item| match item {
        ImplItem::Fn(function) if function.sig.ident == name => Some(function),
        _ => None,
    })
}

fn path_of(ty: &Type) -> Option<&Path> {
    match ty {
        Type::Path(path) => Some(&path.path),
        _ => None,
    }
}

fn is_named(ty: &Type, name: &Ident) -> bool {
    path_of(ty).and_then(|path| path.segments.last()).is_some_and(|segment| segment.ident == *name)
}

/// Returns the first type argument of `ty`, such as `X` for `Foo<X>` or `Foo<X, Y>`.
fn argument(ty: &Type) -> Type {
    let segment = path_of(ty).and_then(|path| path.segments.last());
    first_argument(segment.map(|segment| &segment.arguments))
        .unwrap_or_else(|| panic!("expected a generic type in tonic's output, found `{}`", quote! { #ty }))
}

fn first_argument(arguments: Option<&PathArguments>) -> Option<Type> {
    let Some(PathArguments::AngleBracketed(arguments)) = arguments else { return None };
    arguments.args.iter().find_map(|argument| match argument {
        GenericArgument::Type(ty) => Some(ty.clone()),
        _ => None,
    })
}

/// Extracts the message type `X` from `type FooStream: Stream<Item = Result<X, Status>> + Send + 'static`.
fn stream_item_type(stream: &TraitItemType) -> Type {
    stream
        .bounds
        .iter()
        .find_map(|bound| {
            let TypeParamBound::Trait(bound) = bound else { return None };
            let PathArguments::AngleBracketed(arguments) = &bound.path.segments.last()?.arguments else { return None };
            arguments.args.iter().find_map(|argument| match argument {
                GenericArgument::AssocType(item) if item.ident == "Item" => Some(self::argument(&item.ty)),
                _ => None,
            })
        })
        .unwrap_or_else(|| panic!("expected stream type `{}` in tonic's trait to have an `Item` bound", stream.ident))
}
