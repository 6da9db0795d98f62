//! The API verbs. Each sends one request, except `list`, which sends one per page.

use http::Method;
use serde::de::DeserializeOwned;
use serde_json::Value;
use skiff_api::{Key, Kind, Reason, Subresource};

use super::Client;
use crate::error::ClientError;
use crate::options::{DeleteOptions, ListOptions, Patch, WriteOptions};
use crate::request::{Request, collection_path, object_path};

/// Default page size of list requests.
const PAGE: u32 = 500;

/// A collection as of one revision.
#[derive(Clone, Debug)]
pub struct List<T = Value> {
    /// The objects.
    pub items: Vec<T>,
    /// The `resourceVersion` to watch from.
    pub revision: String,
}

#[derive(serde::Deserialize)]
struct Page<T> {
    metadata: PageMeta,
    #[serde(default = "Vec::new")]
    items: Vec<T>,
}

#[derive(Default, serde::Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PageMeta {
    resource_version: String,
    #[serde(rename = "continue")]
    next: String,
}

impl Client {
    /// Reads an object.
    ///
    /// # Errors
    /// [`ClientError::Status`] with `NotFound` if it does not exist; otherwise as for any request.
    pub async fn get<T: DeserializeOwned>(&self, key: &Key) -> Result<T, ClientError> {
        self.json(Request::get(object_path(key, None))).await
    }

    /// Reads an object, or returns `None` if it does not exist.
    ///
    /// # Errors
    /// As [`Client::get`], except for `NotFound`.
    pub async fn get_opt<T: DeserializeOwned>(&self, key: &Key) -> Result<Option<T>, ClientError> {
        match self.get(key).await {
            Ok(object) => Ok(Some(object)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Lists a collection page by page, in one namespace or (with `None`) in all.
    ///
    /// # Errors
    /// As for any request. If the continue token expires, the list restarts once; a second `Expired` is returned.
    pub async fn list<T: DeserializeOwned>(
        &self,
        kind: Kind,
        namespace: Option<&str>,
        options: &ListOptions,
    ) -> Result<List<T>, ClientError> {
        self.list_view(kind, namespace, options, None).await
    }

    pub(crate) async fn list_view<T: DeserializeOwned>(
        &self,
        kind: Kind,
        namespace: Option<&str>,
        options: &ListOptions,
        view: Option<&str>,
    ) -> Result<List<T>, ClientError> {
        match self.list_pages(kind, namespace, options, view).await {
            Err(error) if error.is(Reason::Expired) => {
                self.list_pages(kind, namespace, options, view).await
            }
            result => result,
        }
    }

    async fn list_pages<T: DeserializeOwned>(
        &self,
        kind: Kind,
        namespace: Option<&str>,
        options: &ListOptions,
        view: Option<&str>,
    ) -> Result<List<T>, ClientError> {
        let limit = options.limit.unwrap_or(PAGE).to_string();
        let mut items = Vec::new();
        let mut next = String::new();
        loop {
            let request = Request::get(collection_path(kind, namespace))
                .query("limit", limit.clone())
                .query_opt("view", view)
                .query_opt("continue", Some(next).filter(|next| !next.is_empty()));
            let page: Page<T> = self.json(options.select(request)).await?;
            items.extend(page.items);
            if page.metadata.next.is_empty() {
                return Ok(List { items, revision: page.metadata.resource_version });
            }
            next = page.metadata.next;
        }
    }

    /// Creates an object in its collection.
    ///
    /// # Errors
    /// `AlreadyExists`, `Invalid`, … as [`ClientError::Status`].
    pub async fn create<T: DeserializeOwned>(
        &self,
        kind: Kind,
        namespace: Option<&str>,
        object: &impl serde::Serialize,
        options: &WriteOptions,
    ) -> Result<T, ClientError> {
        let request = Request::new(Method::POST, collection_path(kind, namespace));
        self.json(options.options(request).json("application/json", object)?).await
    }

    /// Posts to a subresource, such as a pod's eviction or binding.
    ///
    /// # Errors
    /// As [`Client::create`].
    pub async fn create_subresource<T: DeserializeOwned>(
        &self,
        key: &Key,
        subresource: Subresource,
        body: &impl serde::Serialize,
        options: &WriteOptions,
    ) -> Result<T, ClientError> {
        let request = Request::new(Method::POST, object_path(key, Some(subresource)));
        self.json(options.options(request).json("application/json", body)?).await
    }

    /// Replaces an object or its status. Its `metadata.resourceVersion` is the precondition.
    ///
    /// # Errors
    /// `Conflict` if the object has changed since that version.
    pub async fn replace<T: DeserializeOwned>(
        &self,
        key: &Key,
        subresource: Option<Subresource>,
        object: &impl serde::Serialize,
        options: &WriteOptions,
    ) -> Result<T, ClientError> {
        let request = Request::new(Method::PUT, object_path(key, subresource));
        self.json(options.options(request).json("application/json", object)?).await
    }

    /// Patches an object, or its status or scale.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, … as [`ClientError::Status`].
    pub async fn patch<T: DeserializeOwned>(
        &self,
        key: &Key,
        subresource: Option<Subresource>,
        patch: &Patch,
        options: &WriteOptions,
    ) -> Result<T, ClientError> {
        let request = options.options(Request::new(Method::PATCH, object_path(key, subresource)));
        self.json(request.json(patch.content_type(), patch.body())?).await
    }

    /// Deletes an object. Returns the object if it is still terminating, otherwise a `Status`.
    ///
    /// # Errors
    /// `NotFound` if it does not exist, `Conflict` if its UID differs from the precondition.
    pub async fn delete(&self, key: &Key, options: &DeleteOptions) -> Result<Value, ClientError> {
        let request = Request::new(Method::DELETE, object_path(key, None));
        self.json(request.json("application/json", &options.to_json())?).await
    }
}
